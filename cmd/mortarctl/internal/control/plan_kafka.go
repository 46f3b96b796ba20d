package control

import (
	"fmt"
	"log/slog"
	"slices"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// adoptKafka copies the members into the registry if it has none or older ones, as after etcd was emptied or restored.
func (p *planner) adoptKafka() []step {
	for _, name := range sortedKeys(p.Groups) {
		status := &p.views[name].kafka.status
		held := status.Cluster
		trusted := (held.ID == p.Kafka.ID && p.Kafka.Member(name) != nil) ||
			((held.ID == p.Kafka.ID || p.Kafka.ID == 0) && status.Self == name)
		if trusted && held.Version > p.Kafka.Version && held.Validate() == nil {
			return []step{step{change: putKafka(held)}.logs(slog.LevelWarn, logevent.ControlKafkaAdopted,
				"Kafka cluster adopted from the brokers", "group", name, "version", held.Version)}
		}
	}
	return nil
}

// readdressKafka gives the members their groups' current addresses. It waits for the home, which may have a newer
// version than the registry.
func (p *planner) readdressKafka() step {
	if home := p.Kafka.Home(); home == nil || !p.up(home.Group) {
		return step{}
	}
	next, changed := p.Kafka.Next(), false
	for i, m := range next.Members {
		g := p.Groups[m.Group]
		if p.up(m.Group) && m.ClusterID == kafkahome.ID(g.ClusterID) && !slices.Equal(m.Addrs, g.Addrs) {
			next.Members[i].Addrs, changed = g.Addrs, true
		}
	}
	if !changed {
		return step{}
	}
	return step{change: putKafka(next)}
}

// orderForKafka orders the candidates for a new topic so that Kafka clients see it if they can reach all of it. named
// says that the operator has chosen them. Otherwise the topic goes to members only, and waits for the home.
func (p *planner) orderForKafka(groups []string, named bool) []string {
	home := p.Kafka.Home()
	if home == nil {
		return groups
	}
	outside := func(name string) bool { return p.Kafka.Member(name) == nil }
	if !named {
		groups = slices.DeleteFunc(groups, outside)
	}
	switch i := slices.Index(groups, home.Group); {
	case i < 0 && named:
		return groups
	case i < 0:
		return nil
	case slices.ContainsFunc(groups, outside):
		return append(slices.Delete(groups, i, i+1), home.Group)
	default:
		return slices.Insert(slices.Delete(groups, i, i+1), 0, home.Group)
	}
}

// secondariesHave reports whether no secondary can tell Kafka clients of fewer partitions than the route has. One that
// refuses the route tells them of none.
func (p *planner) secondariesHave(r *Route) bool {
	for _, m := range p.Kafka.Secondaries() {
		held, holds := p.heldBy(m.Group, r)
		o, offered := p.offer(m.Group, r)
		if (holds && held.Partitions() < r.Partitions()) || (!holds && (!offered || o.refusal == nil)) {
			return false
		}
	}
	return true
}

// releaseToHome records that every secondary has a topic's partitions, so that the home may have them too.
func (p *planner) releaseToHome(t Topic) step {
	r := t.Route
	if r.State != protocol.RouteActive || !p.Kafka.Serves(&r.TopicRoute) || t.SecondariesHave >= r.Partitions() ||
		!p.secondariesHave(r) {
		return step{}
	}
	t.SecondariesHave = r.Partitions()
	return step{change: t.put()}
}

// kafkaHealth judges a member by its status and the home's. A group that is down has that as its problem.
func (p *planner) kafkaHealth(g *Group) (h KafkaHealth) {
	m, v := p.Kafka.Member(g.Name), &p.views[g.Name].kafka
	switch {
	case m == nil || !p.up(g.Name):
		return h
	case m.ClusterID != kafkahome.ID(g.ClusterID):
		h.Problems = []string{"is not the cluster that joined; if it was restored from that one, run " +
			"'mortarctl groups update --restored'"}
		return h
	case v.refusal != "":
		h.Problems = []string{clip("refuses: " + v.refusal)}
		return h
	}
	h.Version = v.status.Cluster.Version
	h.Ready = v.status.Cluster.Equal(&p.Kafka)
	if v.status.Required && len(v.status.Tokens) == 0 {
		h.Problems = append(h.Problems, "has no home_token_file")
	}
	homeName := p.Kafka.Home().Group
	if m.Slot == 0 {
		return h
	}
	if !p.up(homeName) || p.views[homeName].kafka.refusal != "" {
		h.Ready = false
		return h
	}
	home := &p.views[homeName].kafka.status
	h.Problems = append(h.Problems, differences(&v.status, home)...)
	if slices.Contains(v.status.Silent, homeName) {
		h.Problems = append(h.Problems, "does not reach the home; see its leader's log")
	}
	h.Ready = h.Ready && home.Cluster.Equal(&p.Kafka) &&
		!slices.Contains(v.status.Silent, homeName) && !slices.Contains(home.Silent, g.Name)
	return h
}

// differences describes what would make Kafka clients fare differently in a secondary than in the home.
func differences(secondary, home *kafkahome.Status) (problems []string) {
	if secondary.FeatureLevel != home.FeatureLevel {
		problems = append(problems, fmt.Sprintf("is at feature level %d, and the home at %d; upgrade and finalize both",
			secondary.FeatureLevel, home.FeatureLevel))
	}
	if secondary.Listeners != home.Listeners {
		problems = append(problems, clip(fmt.Sprintf("has a Kafka listener with %s, and the home one with %s",
			secondary.Listeners, home.Listeners)))
	}
	switch {
	case !linkable(secondary, home):
		problems = append(problems, "has another token in home_token_file than the home")
	case len(home.Tokens) > 0 && home.Tokens[0] != secondary.Tokens[0]: // their fingerprints have different keys
	case secondary.Required != home.Required || secondary.Logins != home.Logins:
		problems = append(problems, "has other logins or grants than the home; give both the same auth_file and "+
			"auth_token_digests")
	}
	return problems
}
