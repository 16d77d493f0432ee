"""The demo: streams a year of flight records through a cluster while its nodes fail. See README.md."""
