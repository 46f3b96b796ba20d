package admin

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// topics lists the topics without their sizes, which depend on when the broker writes segments.
func (r *rig) topics() ([]admin.Topic, error) {
	topics, err := r.adm.Topics(r.ctx)
	for i := range topics {
		topics[i].DiskBytes = 0
	}
	return topics, err
}

func TestLists_HaveEveryPage(t *testing.T) {
	r := start(t, nil)
	const n, workers = stat.MaxListed + 2, 64
	// The first page of groups ends between the two groups of a topic.
	name := func(i int) string { return fmt.Sprintf("t%04d", i) }
	wantTopics, wantGroups := make([]admin.Topic, n), []admin.Group{{Topic: name(0), Name: "a"}}
	for i := range wantTopics {
		if wantTopics[i] = (admin.Topic{Name: name(i), Partitions: 1}); i > 0 && i <= n/2 {
			wantGroups = append(wantGroups,
				admin.Group{Topic: name(i), Name: "a"}, admin.Group{Topic: name(i), Name: "b"})
		}
	}
	for _, create := range []func(c *client.Client, i int) error{
		func(c *client.Client, i int) error {
			_, err := c.Declare(r.ctx, name(i), client.DeclareOptions{Partitions: 1})
			return err
		},
		func(c *client.Client, i int) error {
			_, err := c.DeclareGroup(r.ctx, wantGroups[i].Topic, wantGroups[i].Name, client.GroupOptions{})
			return err
		},
	} {
		var wg sync.WaitGroup
		for w := range workers {
			c := dial(t, r.addr).c
			wg.Go(func() {
				for i := w; i < n; i += workers {
					if err := create(c, i); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		wg.Wait()
	}
	topics, err := r.topics()
	r.ok(err)
	r.equal("topics", topics, wantTopics)
	groups, err := r.adm.Groups(r.ctx, "")
	r.ok(err)
	r.equal("groups", groups, wantGroups[:n])
	groups, err = r.adm.Groups(r.ctx, name(1))
	r.ok(err)
	r.equal("groups of one topic", groups, wantGroups[1:3])
	_, err = r.adm.Groups(r.ctx, "missing")
	r.wantError(err, client.ErrUnknownTopic)
}

func TestAdmin_SeesOnlyWhatTheUserMay(t *testing.T) {
	digest := func(token string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(token))) }
	users := filepath.Join(t.TempDir(), "users.json")
	harness.Check(t, os.WriteFile(users, fmt.Appendf(nil, `{"users": [{"name": "shop", "token_digests": [%q],
		"consume": ["orders", "$dlq.billing"], "groups": ["billing"]}]}`, digest("shop")), 0o600))
	root := start(t, map[string]any{"auth_file": users, "auth_token_digests": []string{digest("root")}},
		client.WithToken("root"))
	root.createTopic("orders", 1)
	root.createTopic("salaries", 1)
	root.deadLetter("orders", "billing", 0)
	root.deadLetter("salaries", "payroll", 0)

	r := dial(t, root.addr, client.WithToken("shop"))
	topics, err := r.topics()
	r.ok(err)
	r.equal("topics", topics, []admin.Topic{
		{Name: "$dlq.billing", Partitions: 1, Messages: 1}, {Name: "orders", Partitions: 1, Messages: 1},
	})
	groups, err := r.adm.Groups(r.ctx, "")
	r.ok(err)
	r.equal("groups", groups, []admin.Group{{Topic: "orders", Name: "billing"}})
	_, err = r.keys("payroll", admin.Filter{})
	r.wantError(err, client.ErrAccessDenied)
	_, err = r.adm.Redrive(r.ctx, "payroll", admin.RedriveOptions{})
	r.wantError(err, client.ErrAccessDenied)
	_, err = r.adm.Redrive(r.ctx, "billing", admin.RedriveOptions{}) // the user may not publish
	r.wantError(err, client.ErrAccessDenied)
	r.wantKeys("billing", admin.Filter{NotRedriven: true}, "k0")
}
