# Checks the inventory and the hosts, and changes nothing. The other playbooks begin with it.
- name: Check the inventory
  hosts: coordinators:agents
  become: true
  any_errors_fatal: true
  gather_facts: false
  tasks:
    - name: Gather the facts that are needed
      when: vitrail_is_set_up is not defined
      ansible.builtin.setup:
        gather_subset: ["!all", "!min", network, pkg_mgr, service_mgr]

    - name: Check the inventory
      when: vitrail_is_set_up is not defined
      ansible.builtin.include_role:
        name: common
        tasks_from: prepare
