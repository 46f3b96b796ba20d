package bench

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// The grants workload compares a token with full rights to a user of an auth file. It sends small single messages, because each request is
// checked once whatever its size.
const (
	grantsSize   = 100
	grantsToken  = "bench"
	grantsUsers  = 100
	grantsTopics = 20 // patterns per user; the last one matches

	fullRights = "full rights"
	withGrants = "grants"
	withQuota  = "grants and quota"
)

func (l *caseList) grantCases(w string) {
	for _, variant := range []string{fullRights, withGrants, withQuota} {
		l.list = append(l.list, benchCase{workload: w, variant: variant, system: mortardName, durable: true, size: grantsSize, alone: publishAs(variant)})
	}
}

func grantGoals() []goal {
	return []goal{{what: "publish 100B with grants / with full rights", bound: 0.97, value: func(m *medians) (float64, bool) {
		return m.of("grants", withGrants, mortardName, grantsSize, msgsPerSec) / m.of("grants", fullRights, mortardName, grantsSize, msgsPerSec), !m.bad
	}}}
}

func tokenDigests(token string) []string {
	sum := sha256.Sum256([]byte(token))
	return []string{hex.EncodeToString(sum[:])}
}

// grantSettings returns the broker's settings for a variant, and writes its auth file into dir.
func grantSettings(variant, dir string) (map[string]any, error) {
	if variant == fullRights {
		return map[string]any{"auth_token_digests": tokenDigests(grantsToken)}, nil
	}
	var patterns []string
	for i := range grantsTopics - 1 {
		patterns = append(patterns, fmt.Sprintf("team%d.*", i))
	}
	patterns = append(patterns, topicName+"*")
	users := make([]map[string]any, grantsUsers)
	for i := range users {
		name := fmt.Sprint("user", i)
		users[i] = map[string]any{"name": name, "token_digests": tokenDigests(name), "publish": patterns, "admin": patterns}
	}
	users[0]["token_digests"] = tokenDigests(grantsToken)
	if variant == withQuota {
		users[0]["publish_bytes_per_second"] = int64(1e11) // accounted, but never reached
	}
	text, err := json.Marshal(map[string]any{"users": users})
	if err != nil {
		return nil, err
	}
	path, err := filepath.Abs(filepath.Join(dir, "users.json"))
	if err != nil {
		return nil, err
	}
	return map[string]any{"auth_file": path}, os.WriteFile(path, text, 0o600)
}

func publishAs(variant string) func(context.Context, *runner, *Sample) error {
	return func(ctx context.Context, r *runner, s *Sample) error {
		settings, err := grantSettings(variant, r.cfg.Out)
		if err != nil {
			return err
		}
		r.target = mortardTarget(1).with(settings)
		return r.withBroker(ctx, s, func(m *mortardServer) error {
			c, err := harness.Dial(m.addr, grantsToken)
			if err != nil {
				return err
			}
			defer c.Close()
			topic, err := c.Declare(topicName, 1)
			if err != nil {
				return err
			}
			p, err := NewPublisher(PublisherOptions{Addr: m.addr, Token: grantsToken, TopicID: topic.TopicID, Partitions: []uint16{0}, ProducerID: 1,
				ValueBytes: s.Size, Window: maxWindow, Seed: uint64(s.Round)})
			if err != nil {
				return err
			}
			pubs := []publisher{p}
			defer closeAll(pubs)
			defer context.AfterFunc(ctx, func() { closeAll(pubs) })()
			return measurePublishes(r, s, m, shape{1, maxWindow, 1}, pubs)
		})
	}
}
