package broker

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/metrics"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/admin"
)

// validityInterval is how often the certificates' dates are checked.
const validityInterval = 2 * time.Second

// securityHealth holds the results of the checks of certificates and access rules. They run in the background because
// a health check must not block. None makes a node unhealthy: a restart would not help, and a rollout that fixes the
// problem must be able to proceed.
type securityHealth struct {
	validity          atomic.Pointer[config.Validity] // nil without TLS
	forwarding, rules atomic.Pointer[peerCheck]       // nil where they do not apply
}

// watchSecurity starts the checks that apply to this broker. They end with ctx.
func (b *broker) watchSecurity(ctx context.Context, secure *config.TLS) {
	c, h := b.config, &b.source.security
	if secure != nil {
		h.watchValidity(ctx, secure.Validity, b.log)
	}
	if b.node == nil {
		return
	}
	if c.HasTokens() {
		h.rules.Store(b.node.rules.check(b.node.transport, b.log))
		h.rules.Load().start(ctx, b.node.transport.Neighbors)
	}
	if secure != nil {
		h.forwarding.Store(newForwardingCheck(secure, b.source.currentPeers, b.log))
		h.forwarding.Load().start(ctx, b.node.transport.Neighbors)
	}
}

// watchValidity runs check once before it returns, and then until ctx ends.
func (h *securityHealth) watchValidity(ctx context.Context, check func(time.Time) config.Validity, log *slog.Logger) {
	update := func() {
		current := check(time.Now())
		previous := h.validity.Swap(&current)
		for _, warning := range current.Warnings {
			if previous == nil || !slices.Contains(previous.Warnings, warning) {
				log.Warn(warning, logevent.CertificateValidity.Attr())
			}
		}
	}
	update()
	go func() {
		for ctxtime.Sleep(ctx, validityInterval) == nil {
			update()
		}
	}()
}

// remarks returns the additions to the health text.
func (h *securityHealth) remarks() []string {
	var warnings []string
	if v := h.validity.Load(); v != nil {
		warnings = slices.Clone(v.Warnings)
		for _, key := range v.Unusable {
			warnings = append(warnings, "cannot reload "+key+", so its previous content is in use")
		}
	}
	return slices.Concat(warnings, h.forwarding.Load().problems(), h.rules.Load().problems())
}

func (h *securityHealth) counters() []admin.Counter {
	return metrics.Security(h.validity.Load(), len(h.forwarding.Load().problems()), len(h.rules.Load().problems()))
}
