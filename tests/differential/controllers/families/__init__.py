"""The generators of histories, each for one controller or a few. `cases.py` lists them."""
