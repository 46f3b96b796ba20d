//go:build interop

package upgrade

import (
	"bytes"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/internal/definition"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// The controller is stopped while the copies are compared, because it would repair one that a broker had lost.
func TestInteropSpreadDefinitions_SurviveUpgradeAndRollback(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		for how, end := range endings {
			t.Run(how, func(t *testing.T) {
				t.Parallel()
				f := startFleet(t, release, topologies...)
				f.ctl(release, `topics create orders --partitions 12 --settings {"retention_ms":2592000000}`)
				f.groups[0].cli(release, "groups create billing --topic orders --max-attempts 7").output(t)
				want := f.awaitDefinition(7)
				for i, next := range []*version{current, release} {
					f.publish(release)
					f.stopController()
					for n, g := range f.groups {
						end(g)
						g.startAll(next)
						compare(t, want[n], definitionSurface(t, g.readDefinition()), 15)
					}
					f.startController(next)
					f.wantMessages(next, "billing", f.published-fleetBatch)
					f.groups[0].cli(next, fmt.Sprint("groups update billing -t orders --max-attempts ", 8+i)).output(t)
					want = f.awaitDefinition(8 + i)
				}
			})
		}
	})
}

// awaitDefinition waits until the first replica group is the authority and the others follow its version, in which the
// group billing has this number of attempts. It returns each one's copy.
func (f *fleet) awaitDefinition(attempts int) (copies []surface) {
	await.Until(f.t, "every replica group has the definition", func() error {
		copies = nil
		role, version := definition.Authority, f.groups[0].readDefinition().Status.Version
		for i, g := range f.groups {
			c := g.readDefinition()
			billing := c.Definition.Group("billing")
			copies = append(copies, definitionSurface(f.t, c))
			if c.Status.Role != role || c.Status.Version != version || billing == nil || billing.ID == 0 ||
				!bytes.Contains(billing.Settings, fmt.Append(nil, `"max_attempts":`, attempts)) {
				return fmt.Errorf("replica group %d has %v", i, copies[i])
			}
			role = definition.Follower
		}
		return nil
	})
	return copies
}

func (d *deployment) readDefinition() (c definition.Copy) {
	await.Until(d.t, "the leader returns the definition", func() error {
		conn, err := harness.DialRoutes(d.Node(d.leader()).ClientAddr, "upgrade")
		check(d.t, err)
		defer conn.Close()
		request := protocol.Definition{Scope: protocol.DefinitionWhole, Topic: "orders"}
		text, err := conn.Request(protocol.OpDefinition, request.AppendFrame(nil))
		if err != nil {
			return err // it is refused while a write is in progress
		}
		return await.Permanent(json.Unmarshal(text, &c))
	})
	return c
}

// definitionSurface records the stored part of a copy.
func definitionSurface(t *testing.T, c definition.Copy) surface {
	c.Ticket, c.Status.Waiting = definition.Ticket{}, false
	text, err := json.Marshal(c)
	check(t, err)
	s := surface{}
	s.addJSON("definition", string(text), func(string) bool { return false })
	return s
}
