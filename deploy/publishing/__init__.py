"""The parts of deploy/publish, and its test with stand-ins for the registries."""
