"""The operations of the matrix, one module for each family."""
