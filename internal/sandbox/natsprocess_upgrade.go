package sandbox

import "context"

// Upgrade restarts the server as the embedded version, with the same port and store.
func (n *NATSProcess) Upgrade(ctx context.Context) error {
	if err := n.Stop(ctx); err != nil {
		return err
	}
	n.mu.Lock()
	n.cfg.Binary = ""
	n.mu.Unlock()
	return n.Start(ctx)
}
