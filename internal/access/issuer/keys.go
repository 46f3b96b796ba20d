package issuer

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
)

const (
	refreshInterval = 5 * time.Minute
	// retryInterval follows a failed fetch, and one that a token has caused.
	retryInterval = 10 * time.Second
	// maxTriedKeys bounds the work for a token without a key id.
	maxTriedKeys = 4
	// These bound the memory for key ids that the issuer does not list.
	maxUnknownIDs, maxIDBytes = 256, 256
)

// Keys holds an issuer's public keys. It keeps them while they cannot be refreshed.
type Keys struct {
	// fetch may return older keys with an error.
	fetch  func(context.Context) (keySet, error)
	wanted chan struct{} // asks Run for a fetch

	mu      sync.Mutex
	set     keySet
	failing bool
	// Fetches are numbered. An id is known to be wrong once a fetch that began after its first use has succeeded.
	begun, succeeded uint64
	unknown          map[string]uint64 // begun at the id's first use
	fetched          chan struct{}
}

func newKeys(fetch func(context.Context) (keySet, error)) *Keys {
	return &Keys{
		fetch: fetch, wanted: make(chan struct{}, 1), unknown: map[string]uint64{}, fetched: make(chan struct{}),
	}
}

// Run refreshes the keys until ctx ends, and reports the result of each fetch.
func (k *Keys) Run(ctx context.Context, report func(error)) {
	for onDemand := false; ; {
		err := k.refresh(ctx)
		if ctx.Err() != nil {
			return
		}
		report(err)
		if err != nil || onDemand {
			select {
			case <-time.After(retryInterval):
			case <-ctx.Done():
				return
			}
		}
		if err != nil {
			continue
		}
		select {
		case <-k.wanted:
			onDemand = true
		case <-time.After(refreshInterval):
			onDemand = false
		case <-ctx.Done():
			return
		}
	}
}

func (k *Keys) refresh(ctx context.Context) error {
	k.mu.Lock()
	k.begun++
	k.mu.Unlock()
	set, err := k.fetch(ctx)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.failing = err != nil
	if set.keys != nil {
		k.set = set
	}
	if err == nil {
		k.succeeded = k.begun
	}
	close(k.fetched)
	k.fetched = make(chan struct{})
	return err
}

// Status reports whether the last fetch failed, and returns a channel that is closed when the next one has ended.
func (k *Keys) Status() (failing bool, fetched <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.failing, k.fetched
}

// verify returns the payload of a token that one of the keys has signed.
func (k *Keys) verify(signed *jose.JSONWebSignature) ([]byte, error) {
	k.mu.Lock()
	set := k.set
	k.mu.Unlock()
	if set.keys == nil {
		return nil, ErrKeysPending // Run is trying already
	}
	header, tried := signed.Signatures[0].Header, 0
	for _, key := range set.keys {
		if (header.KeyID != "" && header.KeyID != key.KeyID) || tried == maxTriedKeys {
			continue
		}
		if tried++; key.Algorithm != "" && key.Algorithm != header.Algorithm {
			continue
		}
		if payload, err := signed.Verify(key); err == nil {
			return payload, nil
		}
	}
	known, refusal := set.explainRefusal(header, tried)
	pending := !known && k.mayBeNew(header.KeyID)
	select {
	case k.wanted <- struct{}{}: // also for a known id, whose key may have been replaced
	default:
	}
	if pending {
		return nil, ErrKeysPending
	}
	return nil, refusal
}

// explainRefusal says why no key has verified a token, after it was tried with this many. known means that the set
// lists the token's key.
func (s keySet) explainRefusal(header jose.Header, tried int) (known bool, err error) {
	if tried > 0 {
		if header.Nonce != "" {
			return true, fmt.Errorf("%w: its header has a nonce, like the tokens that only Microsoft's own APIs "+
				"can verify; request one for the broker's audience", errSignature)
		}
		return true, errSignature
	}
	for _, key := range s.skipped {
		if key.id == header.KeyID {
			return true, fmt.Errorf("the broker cannot use the token's key: the issuer's %s", key)
		}
	}
	return false, errSignature
}

// mayBeNew reports whether the issuer may have a key with an id that verify did not find.
func (k *Keys) mayBeNew(id string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, key := range k.set.keys {
		if key.KeyID == id {
			return true // it has just arrived
		}
	}
	id = strings.Clone(id[:min(len(id), maxIDBytes)])
	if firstUse, seen := k.unknown[id]; seen {
		return k.succeeded <= firstUse
	}
	if len(k.unknown) == maxUnknownIDs {
		clear(k.unknown)
	}
	k.unknown[id] = k.begun
	return true
}
