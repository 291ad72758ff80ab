"""Gives both servers the same generated command lines, configuration files and reloads."""
