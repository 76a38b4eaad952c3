# Sorts the tablets that have work into three groups, in the order of their restarts: those that are drained already, replicas,
# and primaries. Needs vitrail_restart_mysqld and vitrail_tablets.
- name: Choose this host's turn
  when: vitrail_restart_mysqld or vitrail_is_in_maintenance
  vars:
    own: "{{ vitrail_tablets | selectattr('alias', 'eq', vitrail_alias) | first }}"
  ansible.builtin.group_by:
    key: "vitrail_{{ 'drained' if own.drained else 'primaries' if own.role == 'primary' else 'replicas' }}"
  changed_when: false
