package sandbox

// StoreDir returns the folder of the server's streams.
func (n *NATSProcess) StoreDir() string { return n.cfg.StoreDir }
