package engine

import "context"

// SaveLeases persists the message leases of work queues that have order per key or a limit on their jobs in flight.
// After a restart, a message that a consumer is still processing then continues to block the later messages of its key,
// and to count toward the limit. For other groups it records which messages may be running, so that they are not
// cancelled. Call it after Stopping, and before the connections are closed.
func (e *Engine) SaveLeases(ctx context.Context) error {
	select {
	case err := <-e.coord.SaveLeases():
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
