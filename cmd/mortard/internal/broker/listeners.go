package broker

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"syscall"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/gateway/httpapi"
)

// optionalListeners are the ports that serve other protocols, in the order in which they start and are announced.
var optionalListeners = []listenerKind{
	{name: "kafka", start: startKafka, stopPhase: afterClientPort},
	{name: "rocketmq", start: startRocketMQ, stopPhase: beforeClientPort},
}

type listenerKind struct {
	// name is the key of its address in the log, the ready line and the ready file.
	name string
	// start returns nil if the listener is turned off. secure is nil without TLS.
	start     func(b *broker, secure *config.TLS) (listener, error)
	stopPhase stopPhase
}

// stopPhase says when a listener stops.
type stopPhase uint8

const (
	// beforeClientPort is for gateways, whose sessions leave their groups through the client port.
	beforeClientPort stopPhase = iota
	// afterClientPort is for listeners that use the engine directly.
	afterClientPort
)

// listener is an optional port that is open.
type listener interface {
	Addr() net.Addr
	// LostPorts returns its addresses that could not be reopened after a pause.
	LostPorts() []string
	counters() []admin.Counter
	// countConnections sets its field of open.
	countConnections(open *httpapi.Listeners)
	// rejectedConnections counts those that were refused at its limit.
	rejectedConnections() uint64
	// takeDescriptors limits the listener to its share of the available file descriptors, and returns that share.
	takeDescriptors(available int) int
	// stop closes its connections within a bounded time.
	stop(log *slog.Logger)
}

type openListener struct {
	listener
	listenerKind
}

func (s *source) openListeners() []openListener {
	if list := s.optional.Load(); list != nil {
		return *list
	}
	return nil
}

// lostPorts returns the addresses on which the broker should listen but cannot.
func (s *source) lostPorts() (addrs []string) {
	for _, l := range s.openListeners() {
		addrs = append(addrs, l.LostPorts()...)
	}
	return addrs
}

func (b *broker) startListeners(ctx context.Context, secure *config.TLS) error {
	for _, kind := range optionalListeners {
		var l listener
		err := startInRole(ctx, kind.name, func(context.Context) (err error) {
			l, err = kind.start(b, secure)
			return err
		})
		if err != nil {
			return err
		}
		if l != nil {
			list := slices.Concat(b.source.openListeners(), []openListener{{l, kind}})
			b.source.optional.Store(&list)
		}
	}
	return nil
}

// shareDescriptors lets each listener, from the last to the first, take a share of the descriptors that are left. It
// returns the rest, which is the client port's.
func (b *broker) shareDescriptors(available int) int {
	for _, l := range slices.Backward(b.source.openListeners()) {
		available -= l.takeDescriptors(available)
	}
	return available
}

func (b *broker) stopListeners(phase stopPhase) {
	for _, l := range b.source.openListeners() {
		if l.stopPhase == phase {
			l.stop(b.log)
		}
	}
}

// addrInUseHint names the likely cause if err says that an address is in use.
func addrInUseHint(err error) string {
	if errors.Is(err, syscall.EADDRINUSE) {
		return "is another broker running? "
	}
	return ""
}
