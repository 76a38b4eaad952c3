"""Users, their rights and their accounts."""
