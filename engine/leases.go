package engine

import "context"

// SaveLeases records the leases of work queues with order per key, so that their running jobs keep their keys through a
// restart. Call it after Stopping, and before the connections are closed.
func (e *Engine) SaveLeases(ctx context.Context) error {
	select {
	case err := <-e.coord.SaveLeases():
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// SaveLeases is Engine.SaveLeases on a leader, and does nothing on another node. A transfer saves them by itself.
func (n *Node) SaveLeases(ctx context.Context) error {
	if e := n.servingEngine.Load(); e != nil {
		return e.SaveLeases(ctx)
	}
	return nil
}
