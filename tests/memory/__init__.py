"""Generates data and histories, and plays them on front-ends under a memory limit."""
