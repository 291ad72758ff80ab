"""The parts of benches/size: the data of a large cluster, and the steps of its life."""
