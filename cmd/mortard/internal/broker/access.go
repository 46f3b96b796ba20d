package broker

import (
	"context"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/httpapi"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/access/keycache"
	"github.com/mortarmq/mortarmq/net/admin"
)

// startAccess creates the controller that all listeners share, and watches auth_file until b.stopAccess is called.
func (b *broker) startAccess(ctx context.Context) error {
	digests, err := b.config.Digests()
	if err != nil {
		return err
	}
	rules, err := b.config.AccessRules()
	if err != nil {
		return err
	}
	b.issuerKeys = keycache.Open(b.config.DataDir, b.source.confirmedNow, b.log)
	b.access = access.New(access.Options{
		TokenDigests: digests, Rules: rules, Logger: b.log, Now: b.source.confirmedNow, KeyCache: b.issuerKeys,
	})
	b.homeTokens, err = openHomeTokens(b.config, b.access, b.log)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx)) // the audit log outlives the listeners
	var running sync.WaitGroup
	running.Go(func() { b.access.Run(ctx, b.config.AuthFile) })
	running.Go(func() { b.homeTokens.follow(ctx) })
	b.stopAccess = func() { cancel(); running.Wait() }
	return nil
}

// keyCacheTimeout is how long a stop waits for the last write of the issuers' keys.
const keyCacheTimeout = 5 * time.Second

// storeIssuerKeys keeps the issuers' keys in the data directory until b.stopAccess is called. It must follow open,
// which tells a new directory by its being empty.
func (b *broker) storeIssuerKeys(ctx context.Context) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stopFetching, done := b.stopAccess, make(chan struct{})
	go func() {
		defer close(done)
		b.issuerKeys.Run(ctx)
	}()
	b.stopAccess = func() {
		stopFetching()
		cancel()
		select {
		case <-done:
		case <-time.After(keyCacheTimeout):
		}
	}
}

// httpAuthFailures accepts a nil api, because the admin port opens before that is set.
func httpAuthFailures(api *httpapi.API) admin.Counter {
	c := admin.Counter{Name: "mortarmq_http_auth_failures_total", Help: "HTTP requests with a wrong token."}
	if api != nil {
		c.Value = float64(api.AuthFailures())
	}
	return c
}

func accessCounters(s access.Stats) []admin.Counter {
	broken := 0.0
	if s.FileBroken {
		broken = 1
	}
	return []admin.Counter{
		{Name: "mortarmq_access_denied_total", Help: "Requests refused for lack of a grant (0x0060).", Value: float64(s.Denied)},
		{Name: "mortarmq_access_throttled_total", Help: "Publishes refused by a user's quota (0x4002).", Value: float64(s.Throttled)},
		{Name: "mortarmq_access_file_broken", Help: "1 while auth_file cannot be loaded and the previous rules apply.", Gauge: true, Value: broken},
		{
			Name: "mortarmq_oidc_issuers_failing", Gauge: true, Value: float64(s.OIDC.FailingIssuers),
			Help: "OIDC issuers whose keys could not be fetched at the last attempt. Their previous keys apply.",
		},
		{
			Name: "mortarmq_oidc_fetch_failures_total", Value: float64(s.OIDC.FailedFetches),
			Help: "Failed attempts to fetch an OIDC issuer's keys.",
		},
		{Name: "mortarmq_oidc_refused_total", Help: "JWTs refused, on any port.", Value: float64(s.OIDC.Refused)},
		{
			Name: "mortarmq_oidc_renewed_total", Value: float64(s.OIDC.Renewed),
			Help: "Logins renewed on an open connection.",
		},
		{
			Name: "mortarmq_oidc_expired_total", Value: float64(s.OIDC.Expired),
			Help: "Connections closed or suspended because their token expired.",
		},
	}
}
