"""Runs the reference deployment on one machine, with a network namespace for each host. Production needs none of this code."""
