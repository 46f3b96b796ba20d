package client

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/mortarmq/mortarmq/protocol"
)

// KeyHash is the function that maps a topic's keys to its partitions. It is the topic's setting key_hash, which every
// producer of this package follows.
type KeyHash = protocol.KeyHash

// The key hashes.
const (
	KeyHashFNV1a   = protocol.KeyHashFNV1a   // the default
	KeyHashMurmur2 = protocol.KeyHashMurmur2 // that of Kafka's Java client, and of a topic that a Kafka client creates
)

// KeyHash returns the hash of a topic's keys, for example for a function in ProducerOptions.Route.
func (c *Client) KeyHash(ctx context.Context, topic string) (hash KeyHash, err error) {
	r, err := c.runPlainOrGetRoute(ctx, topic, func(ctx context.Context) (err error) {
		_, hash, err = c.lookUpWithKeyHash(ctx, topic)
		return err
	})
	if r != nil {
		return c.spreadKeyHash(ctx, r)
	}
	return hash, err
}

// chooseKeyHash applies the option Murmur2 to a topic's hash.
func chooseKeyHash(ofTopic KeyHash, murmur2 bool) KeyHash {
	if murmur2 {
		return KeyHashMurmur2
	}
	return ofTopic
}

// spreadKeyHash asks whichever share responds first, since all have the same hash.
func (c *Client) spreadKeyHash(ctx context.Context, r *Route) (KeyHash, error) {
	return firstResponse(ctx, c.ensurePlacementClients(r), func(ctx context.Context, share *Client) (KeyHash, error) {
		_, hash, err := share.lookUpWithKeyHash(ctx, r.Topic)
		return hash, err
	})
}

// lookUpWithKeyHash is lookUpLocal for a producer. One response has both the id and the hash, so they belong together
// even if the topic is being recreated.
func (c *Client) lookUpWithKeyHash(ctx context.Context, name string) (Topic, KeyHash, error) {
	if err := protocol.ValidateLookup([]byte(name)); err != nil {
		return Topic{}, 0, fmt.Errorf("look up: %w", err)
	}
	request := protocol.Declare{Topic: []byte(name)}
	result, err := c.link.CallWithFeatures(ctx, func(offered protocol.Features) []byte {
		request.Flags = keyHashLookupFlags(offered)
		return request.AppendFrame(nil)
	})
	var found keyHashLookupResult
	if err == nil {
		err = found.decode(request.Flags, result)
	}
	if err != nil {
		return Topic{}, 0, fmt.Errorf("look up %q: %w", name, err)
	}
	return Topic{ID: found.TopicID, Name: name, Partitions: found.Partitions}, found.hash, nil
}

// keyHashLookupFlags returns the flags of a DECLARE whose result is a keyHashLookupResult.
func keyHashLookupFlags(offered protocol.Features) uint16 {
	if offered.Has(protocol.FeatureKeyHash) {
		return protocol.DeclareFlagLookup | protocol.DeclareFlagDescribe
	}
	return protocol.DeclareFlagLookup
}

type keyHashLookupResult struct {
	protocol.DeclareResult
	hash KeyHash
}

// decode reads the result of a DECLARE with the given flags.
func (r *keyHashLookupResult) decode(flags uint16, result []byte) error {
	if flags&protocol.DeclareFlagDescribe == 0 {
		return r.Decode(result)
	}
	var described protocol.DescribeResult
	if err := described.Decode(result); err != nil {
		return err
	}
	var settings struct {
		KeyHash KeyHash `json:"key_hash"`
	}
	if err := json.Unmarshal(described.Settings, &settings); err != nil {
		return fmt.Errorf("this client cannot follow the topic's settings; upgrade it: %w", err)
	}
	r.DeclareResult, r.hash = described.DeclareResult, settings.KeyHash
	return nil
}
