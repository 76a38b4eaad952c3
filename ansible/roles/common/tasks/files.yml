# Writes the files that survey.yml has not found as they should be. Takes what, and files: by path, a mode and either
# content, or src with its sha256. An entry may also have an owner, a group and a command to validate it.
- name: "Write {{ what }}"
  vars:
    file: "{{ {'owner': 'root', 'group': 'root'} | combine(files[item]) }}"
    sha256: "{{ file.sha256 if 'src' in file else file.content | hash('sha256') }}"
  when: >-
    [item ~ ' ' ~ file.owner ~ ':' ~ file.group ~ ' ' ~ file.mode, sha256 ~ '  ' ~ item] is not subset(vitrail_survey.stdout_lines)
  ansible.builtin.copy:
    content: "{{ file.content | default(omit) }}"
    src: "{{ file.src | default(omit) }}"
    dest: "{{ item }}"
    owner: "{{ file.owner }}"
    group: "{{ file.group }}"
    mode: "{{ file.mode }}"
    validate: "{{ file.validate | default(omit) }}"
  # Only the paths, because Ansible prints the item of a task that fails.
  loop: "{{ files | list }}"
