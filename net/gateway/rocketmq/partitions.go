package rocketmq

import (
	"context"
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

const (
	// maxCountAge is how old the partition count may be by which a key is routed.
	maxCountAge = 100 * time.Millisecond
	// maxKnownClients bounds the clients that a pooled producer remembers.
	maxKnownClients = 256
)

var clientSeed = maphash.MakeSeed()

type refresher interface {
	Refresh(context.Context) error
	Topic() client.Topic
}

// pooled is a producer that outlives its clients. A client that starts after partitions were added must not have its
// first messages routed by the old count, or its later ones could overtake them.
type pooled[P refresher] struct {
	producer P

	mu      sync.Mutex
	checked time.Time
	clients []uint64 // for which the count was looked up
}

// Topic lets the pool charge the session for its partitions.
func (p *pooled[P]) Topic() client.Topic { return p.producer.Topic() }

// refresh looks up the partition count if a record has a key, unless the count is recent and newer than the client.
func (p *pooled[P]) refresh(ctx context.Context, clientID string, records ...client.Record) error {
	if !slices.ContainsFunc(records, func(r client.Record) bool { return len(r.Key) > 0 }) {
		return nil
	}
	id, now := maphash.String(clientSeed, clientID), time.Now()
	p.mu.Lock()
	known, recent := slices.Contains(p.clients, id), now.Sub(p.checked) < maxCountAge
	p.mu.Unlock()
	if known && recent {
		return nil
	}
	if err := p.producer.Refresh(ctx); err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.checked = now
	if !slices.Contains(p.clients, id) {
		p.clients = append(p.clients[max(len(p.clients)+1-maxKnownClients, 0):], id)
	}
	return nil
}
