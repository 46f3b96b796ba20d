package bench

import (
	"fmt"
	"slices"
	"strings"
)

// minRounds is the fewest measurements of each side from which a page claims a difference.
const minRounds = 3

// comparison provides the parts of the performance pages and of the README. The templates call its exported methods.
type comparison struct {
	env  *Environment
	list []*group
}

func (c *comparison) check(row string) error {
	for _, system := range []string{mortardName, kafkaSystem} {
		if g := find(c.list, Versus, row, system, 0); g == nil || len(g.samples) < minRounds {
			return fmt.Errorf("the run lacks %d rounds of %s in the row %s: use the results of make bench, with Java",
				minRounds, system, row)
		}
	}
	return nil
}

// ours returns MortarMQ's samples: with the batch calls where the row has them.
func (c *comparison) ours(m *metric) *group { return m.of(c.list, batchSystem, mortardName) }

// score is higher for a better median.
func (m *metric) score(g *group) float64 { return g.spread(m.value).median * float64(m.better) }

// ahead reports whether a's worst measurement is better than b's best, and b was not overloaded.
func (m *metric) ahead(a, b *group) bool {
	if min(len(a.samples), len(b.samples)) < minRounds || b.overloaded() {
		return false
	}
	x, y := a.spread(m.value), b.spread(m.value)
	if m.better == higher {
		return x.low > y.high
	}
	return x.high < y.low
}

// verdict compares MortarMQ with a peer. It claims no lead within the noise, and none over a peer that was not warm.
func (m *metric) verdict(ours, peer *group) string {
	if peer == nil {
		return "-"
	}
	ratio := quotient(ours.spread(m.value).median, peer.spread(m.value).median)
	switch {
	case ours.overloaded() || peer.overloaded():
		return "not compared"
	case m.ahead(peer, ours):
		return ratio + ", worse"
	case m.ahead(ours, peer) && !peer.unsteady():
		return ratio + ", better"
	default:
		return "no clear difference"
	}
}

func (m *metric) cell(g *group) string {
	switch {
	case g == nil:
		return "-"
	case g.overloaded():
		return overloadedText
	case g.unsteady() && isPeer(g.system):
		return g.spread(m.value).String() + "‡"
	default:
		return g.spread(m.value).String()
	}
}

// measuredPeers returns the other brokers that the run has.
func (c *comparison) measuredPeers() []*system {
	return slices.DeleteFunc(slices.Clone(systems), func(s *system) bool {
		return !isPeer(s.name) || !slices.ContainsFunc(c.list, func(g *group) bool { return g.system == s.name })
	})
}

// table has a row for each metric that keep accepts and that both MortarMQ and Kafka have.
func (c *comparison) table(keep func(*metric) bool) string {
	s, peers := sheet{columns: []string{"", "MortarMQ", "Ratio to Kafka†"}}, c.measuredPeers()
	for _, p := range peers {
		s.columns = append(s.columns, p.title)
	}
	for _, m := range metrics() {
		ours, kafka := c.ours(&m), m.of(c.list, kafkaSystem)
		if !keep(&m) || ours == nil || kafka == nil {
			continue
		}
		row := []string{m.label, m.cell(ours), m.verdict(ours, kafka)}
		for _, p := range peers {
			row = append(row, m.cell(m.of(c.list, p.name)))
		}
		s.rows = append(s.rows, row)
	}
	return s.markdown()
}

func (m *metric) isLatency() bool { return strings.HasSuffix(m.label, ", ms") }

// Machine describes the run.
func (c *comparison) Machine() string { return machineSection(c.env) }

// CPUs is the number of the machine's CPUs.
func (c *comparison) CPUs() int { return c.env.CPUs }

// Throughput is the table of rates and costs.
func (c *comparison) Throughput() string {
	return c.table(func(m *metric) bool { return !m.isLatency() })
}

// Latency is the table of latencies.
func (c *comparison) Latency() string { return c.table((*metric).isLatency) }

// Unsteady reports whether some peer was not warm.
func (c *comparison) Unsteady() bool {
	return slices.ContainsFunc(c.list, func(g *group) bool { return isPeer(g.system) && g.unsteady() })
}

// ourClients returns MortarMQ with each of its clients.
func ourClients() []*system {
	return slices.DeleteFunc(slices.Clone(systems), func(s *system) bool { return !isMortard(s.name) })
}

// Clients is the table of the metrics that several of MortarMQ's clients have.
func (c *comparison) Clients() string {
	s := versusSheet(c.list, ourClients(), func(s *system) string { return s.title }, (*metric).cell)
	s.rows = slices.DeleteFunc(s.rows, func(row []string) bool {
		return len(slices.DeleteFunc(slices.Clone(row[1:]), func(cell string) bool { return cell == "-" })) < 2
	})
	return s.markdown()
}

// Losses is the table of the metrics in which the best peer is clearly ahead of one of MortarMQ's clients.
func (c *comparison) Losses() string {
	s := sheet{columns: []string{"", "Best other broker", "MortarMQ"}}
	for _, m := range metrics() {
		var best *group
		var winner *system
		var losers []string
		for _, client := range ourClients() {
			ours, lost := m.of(c.list, client.name), false
			for _, p := range c.measuredPeers() {
				peer := m.of(c.list, p.name)
				if ours == nil || peer == nil || !m.ahead(peer, ours) {
					continue
				}
				if lost = true; best == nil || m.score(peer) > m.score(best) {
					best, winner = peer, p
				}
			}
			if lost {
				losers = append(losers, client.title+": "+num(ours.spread(m.value).median))
			}
		}
		if best != nil {
			s.rows = append(s.rows, []string{m.label, winner.title + ": " + num(best.spread(m.value).median),
				strings.Join(losers, "; ")})
		}
	}
	return s.markdown()
}

// OtherBrokers is the table of the brokers that the benchmark's own generator loads, or "" if the run has none.
func (c *comparison) OtherBrokers() string {
	s := sheet{columns: []string{"", "Publish 100 B, k/s", "Publish 1 KiB, k/s", "Single publish p50, ms"}}
	cell := func(workload, system string, size int, f func(*Sample) float64) string {
		if g := find(c.list, workload, "", system, size); g != nil {
			return g.spread(thousands(f)).String()
		}
		return "-"
	}
	for _, g := range c.list {
		if g.workload != "batch" || g.size != kib || g.system == releaseName {
			continue
		}
		name := g.system
		if !g.samples[0].Durable {
			name += "†"
		}
		s.rows = append(s.rows, []string{name, cell("batch", g.system, 100, msgsPerSec),
			cell("batch", g.system, kib, msgsPerSec), cell("publish-sync", g.system, kib, p50)})
	}
	if len(s.rows) < 2 {
		return ""
	}
	return s.markdown()
}

// Omitted lists what the benchmark can measure but this run has not.
func (c *comparison) Omitted() string {
	var omitted []string
	for _, row := range []struct{ name, what string }{
		{sustainedRow, "a run longer than the page cache can absorb"},
		{hugeBacklogRow, "a backlog larger than memory"},
		{farPublishRow, "network delay"},
		{"delivery-100000", "latency at higher rates"},
	} {
		if find(c.list, Versus, row.name, kafkaSystem, 0) == nil {
			omitted = append(omitted, row.what)
		}
	}
	return strings.Join(omitted, ", ")
}

// readme is the README's section, in which a figure is bold if it is clearly the best of its row.
func (c *comparison) readme() string {
	s := sheet{columns: []string{"", "MortarMQ", "Kafka, not flushing", "Kafka flushing"}}
	shown := []string{"Publish 100 B, k/s", "Publish 1 KiB, k/s", "Publish 1 KiB, three nodes, k/s",
		"Backlog 1 KiB, MB/s", "Delivery at 2,000/s p99, ms"}
	for _, m := range metrics() {
		all := []*group{c.ours(&m), m.of(c.list, kafkaSystem), m.of(c.list, kafkaFlushSystem)}
		if !slices.Contains(shown, m.label) || all[0] == nil || all[1] == nil {
			continue
		}
		row := []string{m.label}
		for _, g := range all {
			if g == nil {
				row = append(row, "-")
				continue
			}
			text := num(g.spread(m.value).median)
			if !slices.ContainsFunc(all, func(other *group) bool {
				return other != nil && other != g && (!m.ahead(g, other) || isPeer(other.system) && other.unsteady())
			}) {
				text = "**" + text + "**"
			}
			row = append(row, text)
		}
		s.rows = append(s.rows, row)
	}
	return fmt.Sprintf("These are medians on %d CPUs, with batching clients. MortarMQ flushes every message before\n"+
		"its OK. k/s is thousands of messages per second, and bold marks a lead beyond the noise.\n\n%s",
		c.env.CPUs, s.markdown())
}
