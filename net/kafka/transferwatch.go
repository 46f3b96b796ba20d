package kafka

import (
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/sockmem"
)

const (
	transferCheckInterval = time.Second
	// A connection is closed after maxIdleChecks checks in a row without progress, or after maxContendedIdleChecks if
	// other clients wait for the memory that it holds. TCP reports a slow reader's progress only in steps of 64 KiB or
	// more, so a lower number would close some that are still reading.
	maxIdleChecks          = int(transferTimeout / transferCheckInterval)
	maxContendedIdleChecks = 10
)

// direction says which of a socket's byte counts shows the progress of a transfer.
type direction bool

const (
	receiving direction = false
	sending   direction = true
)

// transferWatch closes a connection whose client has stopped in the middle of a large request or response. A client
// that is slow but keeps going may take any time. The watch reads the kernel's byte counts, because a deadline that has
// passed cannot be extended on a TLS connection. It counts checks, so a pause of the broker's process closes nothing.
type transferWatch struct {
	mu    sync.Mutex
	timer *time.Timer
	// account holds the memory of the transfer. It is nil between transfers.
	account    *budget.Account
	direction  direction
	byteCount  uint64
	idleChecks int
	// retransmitChecks is how many idle checks TCP's backoff can explain, after a request has waited for memory.
	retransmitChecks int
}

// begin starts watching a transfer on c. The caller must call end when the transfer is over.
func (w *transferWatch) begin(c *conn, d direction, account *budget.Account) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.account, w.direction, w.idleChecks = account, d, 0
	if w.timer == nil {
		w.timer = time.AfterFunc(c.s.opts.transferCheckInterval, func() { w.check(c) })
	} else {
		w.timer.Reset(c.s.opts.transferCheckInterval)
	}
}

func (w *transferWatch) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.account = nil
	w.timer.Stop()
}

func (w *transferWatch) check(c *conn) {
	if idleChecks, stalled := w.measure(c); stalled {
		c.s.counters.stalledConns.Add(1)
		c.s.warnRateLimited(logevent.KafkaClientStalled, "Kafka connection closed: the client has stalled",
			slog.String("client", c.String()), slog.Duration("idle", time.Duration(idleChecks)*transferCheckInterval))
		c.closeWithReset()
	}
}

// measure records the transfer's progress, and schedules the next check unless the transfer has stalled.
func (w *transferWatch) measure(c *conn) (idleChecks int, stalled bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.account == nil {
		return 0, false
	}
	byteCount, sent := transferredBytes(c.tcp)
	if w.direction == sending {
		byteCount = sent
	}
	w.idleChecks++
	if byteCount != w.byteCount {
		w.byteCount, w.idleChecks = byteCount, 0
	}
	if w.idleChecks == 1 {
		w.retransmitChecks = w.countRetransmitChecks(c.tcp)
	}
	mayPause := w.direction == sending && c.socket.buffers.MayPause(time.Duration(w.idleChecks)*transferCheckInterval)
	if w.idleChecks == 0 || mayPause {
		c.s.watchdog.extendIfStarted(&c.watchdogDeadline, transferTimeout) // a slow consumer is no sign of a hung disk
	}
	timedOut := w.idleChecks >= maxIdleChecks && !mayPause
	mustYield := w.idleChecks >= maxContendedIdleChecks && w.idleChecks > w.retransmitChecks
	if timedOut || (mustYield && w.account.Budget().Contended()) {
		return w.idleChecks, true
	}
	w.timer.Reset(c.s.opts.transferCheckInterval)
	return w.idleChecks, false
}

func (w *transferWatch) countRetransmitChecks(tcp *net.TCPConn) (checks int) {
	if raw, err := tcp.SyscallConn(); err == nil && w.direction == receiving {
		_ = raw.Control(func(fd uintptr) {
			checks = int(sockmem.Descriptor(fd).MaxRetransmitDelay() / transferCheckInterval)
		})
	}
	return checks
}
