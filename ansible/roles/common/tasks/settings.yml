# Does nothing. A play imports it to see the defaults and variables of this role.
[]
