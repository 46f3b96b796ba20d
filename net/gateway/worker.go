package gateway

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// leaveTimeout bounds leaving a group.
const leaveTimeout = 3 * time.Second

// Worker is a group member that holds messages for remote workers, who know them by their receipts.
type Worker struct {
	Key      Key
	Consumer *client.Consumer
	Receipts *Receipts[*client.Message]
}

// Topic lets the pool charge the session for its partitions.
func (w *Worker) Topic() client.Topic { return w.Consumer.Topic() }

// HasReceipts reports whether a remote worker has yet to settle a message.
func (w *Worker) HasReceipts() bool { return w.Receipts.Len() > 0 }

// Close leaves the group, and ends the receipts.
func (w *Worker) Close() {
	Leave(w.Consumer)
	w.Receipts.Close()
}

// Leave ends a membership. Its unfinished messages return to the group without using an attempt.
func Leave(k *client.Consumer) {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	_ = k.Close(ctx) // every acknowledgement that a caller was told of had been confirmed before
}
