package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// MaxNackDelay is the longest NackOptions.Delay.
const MaxNackDelay = protocol.MaxNackDelayMs * time.Millisecond

// NackOptions say what becomes of a message that failed, and why it failed.
type NackOptions struct {
	// Reason is as for Message.Nack. The zero value is NackRetryLater.
	Reason NackReason
	// Delay replaces the group's retry delay for this failure, which still uses up an attempt. It is at most
	// MaxNackDelay, and needs NackRetryLater. With 0 the group's delay applies.
	Delay time.Duration
	// Error says what went wrong. The first KiB of a message's latest error is shown by Trace and stored with its dead
	// letter.
	Error string
	// Lost is for gateways. It says that the remote worker has disappeared. Together with NackRetryNow, it says that
	// the worker ran out of time. Another message of the same worker may be the cause, so the broker delivers this
	// message alone on its last attempt. Lost cannot be combined with Delay or NackReject.
	Lost bool
}

// NackWith is like Nack, but can also pass a delay or an error text.
func (m *Message) NackWith(opts NackOptions) error {
	return m.assignedPartition.member.nack(m, opts, nil)
}

// NackSync is NackWith, and waits until the broker has committed the failure and, after the last attempt, the dead
// letter. ErrUnknownDelivery means that the broker had already ended the delivery.
func (m *Message) NackSync(ctx context.Context, opts NackOptions) error {
	response := make(chan error, 1)
	return awaitResponse(ctx, response, m.assignedPartition.member.nack(m, opts, response))
}

// RetryAfter returns an error that a Handler can return to have its message retried after delay, instead of after the
// group's delay. The error wraps err, which may be nil. A delay above MaxNackDelay is reduced to that, and a delay of 0
// or less retries at once.
//
// Each retry uses an attempt. To stay within a service's rate, set the work queue's max_rate_per_minute instead.
func RetryAfter(delay time.Duration, err error) error {
	return &retryAfterError{min(delay, MaxNackDelay), err}
}

// RetryDelay returns the delay that a Handler's error asks for with RetryAfter, from 0 to MaxNackDelay. ok is false for
// any other error, and for one that also wraps ErrReject, since that message is not retried.
func RetryDelay(err error) (delay time.Duration, ok bool) {
	after, ok := errors.AsType[*retryAfterError](err)
	if !ok || errors.Is(err, ErrReject) {
		return 0, false
	}
	return max(after.delay, 0), true
}

type retryAfterError struct {
	delay time.Duration
	err   error
}

func (e *retryAfterError) Unwrap() error { return e.err }

func (e *retryAfterError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("retry after %v", e.delay)
	}
	return e.err.Error()
}

// nackDetails are the optional fields of a NACK. They do not change once the NACK has been sent or queued.
type nackDetails struct {
	delayMs       uint32
	errorText     string
	workerLost    bool
	leaseToDetach *detachedLease // if set, the other fields are unused
}

// addTo sets the fields in a frame. d may be nil.
func (d *nackDetails) addTo(m *protocol.Nack) {
	if d == nil {
		return
	}
	m.DelayMs = d.delayMs
	if d.delayMs > 0 {
		m.Flags |= protocol.NackFlagDelay
	}
	if d.workerLost {
		m.Flags |= protocol.NackFlagLost
	}
	m.Error = d.errorText
	if d.errorText != "" {
		m.Flags |= protocol.NackFlagError
	}
}

func (mb *member) nack(m *Message, opts NackOptions, waiter chan error) error {
	switch {
	case opts.Reason > protocol.NackReject:
		return fmt.Errorf("client: unknown reason %d for a NACK", opts.Reason)
	case opts.Delay < 0 || opts.Delay > MaxNackDelay:
		return fmt.Errorf("client: the delay of a NACK is %v: use 0 to %v", opts.Delay, MaxNackDelay)
	case opts.Lost && (opts.Delay > 0 || opts.Reason == protocol.NackReject):
		return errors.New("client: a NACK for a lost worker takes neither a delay nor the reason NackReject")
	case opts.Delay > 0 && opts.Reason != protocol.NackRetryLater:
		return errors.New("client: a NACK with a delay needs the reason NackRetryLater")
	case mb == nil:
		return m.reportTestNack(opts, waiter)
	}
	a := ackRequest{msg: m, op: protocol.OpNack, reason: opts.Reason, waiter: waiter}
	if opts.Delay > 0 || opts.Error != "" || opts.Lost {
		ms := (opts.Delay + time.Millisecond - 1) / time.Millisecond
		a.details = &nackDetails{delayMs: uint32(ms), errorText: protocol.CleanNackError(opts.Error), workerLost: opts.Lost}
	}
	return mb.finishMessage(a)
}

// nackWithError sends the NACK that a handler's error asks for.
func (mb *member) nackWithError(m *Message, err error) {
	opts := NackOptions{Error: fmt.Sprint(err)} // unlike err.Error(), Sprint does not panic on a typed nil pointer
	var after *retryAfterError
	switch {
	case errors.Is(err, ErrReject):
		opts.Reason = protocol.NackReject
		if opts.Error == ErrReject.Error() {
			opts.Error = "" // the text would only repeat the reason
		}
	case !errors.As(err, &after):
	case after.delay > 0:
		opts.Delay = after.delay
	default:
		opts.Reason = protocol.NackRetryNow
	}
	_ = m.NackWith(opts) // it fails only if the delivery has ended, which the broker knows
}
