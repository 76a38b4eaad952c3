# Creates the folders that survey.yml has not found as they should be. Takes what, and folders: by path, a mode, and
# an owner and a group if these are not root.
- name: "Create {{ what }}"
  vars:
    folder: "{{ {'owner': 'root', 'group': 'root'} | combine(folders[item]) }}"
  when: item ~ ' ' ~ folder.owner ~ ':' ~ folder.group ~ ' ' ~ folder.mode not in vitrail_survey.stdout_lines
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: "{{ folder.owner }}"
    group: "{{ folder.group }}"
    mode: "{{ folder.mode }}"
  loop: "{{ folders | list }}"
