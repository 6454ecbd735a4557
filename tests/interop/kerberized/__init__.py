"""The parts of run-kerberos."""
