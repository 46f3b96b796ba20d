package broker

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// How long the steps of an orderly end may take. Acknowledged data is safe however they end.
const (
	drainTimeout  = 10 * time.Second // responses and client connections did not close cleanly
	recallTimeout = 6 * time.Second  // share consumers leave their queues; part of successionTimeout
	saveTimeout   = 2 * time.Second  // committing the leases of running jobs; part of drainTimeout
	closeTimeout  = 60 * time.Second // writing out and checkpointing
	adminTimeout  = 2 * time.Second  // requests of the admin port in progress
)

// stop closes whatever has started: the gateways, the client port, the other listeners, the backend and the admin
// port. It releases the data directory last.
func (b *broker) stop() error {
	began := time.Now()
	b.source.stopping.Store(true)
	var errs []error
	b.stopShareWorkers() // first, so that the other listeners keep serving while it waits
	recallTook := time.Since(began)
	if b.admin != nil {
		b.admin.api.Close() // its receivers leave their groups through the client port
	}
	b.stopListeners(beforeClientPort)
	if b.client != nil {
		if b.node != nil {
			b.transferLeadership(successionTimeout - recallTook)
		}
		b.backend.Stopping()
		saveTook := b.saveLeases()
		if b.node != nil {
			b.node.HandOver() // the clients may take a while to close
		}
		ctx, cancel := context.WithTimeout(context.Background(), drainTimeout-saveTook)
		if err := b.client.Shutdown(ctx); err != nil {
			b.log.Warn("client connections did not close cleanly", logevent.BrokerDrainFailed.Attr(), "error", err) // theirs, not ours: they reconnect
		}
		cancel()
		if b.node != nil {
			b.delayStop()
		}
	}
	b.stopListeners(afterClientPort)
	if b.backend != nil {
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		errs = append(errs, b.backend.Close(ctx))
		cancel()
	}
	if b.admin != nil {
		ctx, cancel := context.WithTimeout(context.Background(), adminTimeout)
		if err := b.admin.Shutdown(ctx); err != nil {
			b.log.Debug("closing the admin port", "error", err)
		}
		cancel()
	}
	if b.stopAccess != nil {
		b.stopAccess()
	}
	if b.lock != nil {
		errs = append(errs, b.lock.Unlock())
	}
	err := errors.Join(errs...)
	if err == nil && b.client != nil {
		b.log.Info("stopped", logevent.BrokerStopped.Attr(), "took", time.Since(began).Round(time.Millisecond))
	}
	return err
}

// transferLeadership runs before the client ports close, so that consumers are redirected and can keep their leases.
func (b *broker) transferLeadership(timeout time.Duration) {
	if err := (succession{b.node, b.config.Successors()}).run(timeout); err != nil {
		b.log.Warn("cannot transfer the leadership; stopping without a successor",
			logevent.StopTransferFailed.Attr(), "error", err)
	}
}

// delayStop keeps an unready node and its Kafka port for stop_delay_ms, so that a proxy withdraws the node's address
// before it disappears. Kafka clients still dial a former leader, and would otherwise wait for their dial timeout.
func (b *broker) delayStop() { time.Sleep(ms(b.config.StopDelayMs)) }

// saveLeases runs before the client port closes, which ends the leases.
func (b *broker) saveLeases() (took time.Duration) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), saveTimeout)
	defer cancel()
	if err := b.backend.SaveLeases(ctx); err != nil {
		b.log.Warn("cannot save the leases of running jobs; they may start again on other workers",
			logevent.LeasesNotSaved.Attr(), "error", err)
	}
	return time.Since(began)
}
