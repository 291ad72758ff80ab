"""Cases that follow one object through its life. The suites `objects`, `rules` and `old` consist of them."""
