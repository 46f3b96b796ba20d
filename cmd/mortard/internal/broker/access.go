package broker

import (
	"context"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/access/keycache"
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

// storeIssuerKeys keeps the issuers' keys in the data directory until b.stopAccess is called. It must follow
// openBackend, which tells a new directory by its being empty.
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
