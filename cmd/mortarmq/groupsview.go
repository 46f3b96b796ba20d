package main

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/messages"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// printGroup prints a group's members, or its partitions, after an overview.
func printGroup(inv *invocation.Invocation, g *admin.Group, why *messages.Stall, partitions bool) error {
	overview := groupSummary(g) + why.Lines()
	if !partitions || inv.Tabular() {
		overview += "\n" + partitionTable(g)
	}
	switch {
	case inv.Tabular() && (partitions || len(g.Members) == 0):
		return printOverview(inv, overview)
	case inv.Tabular():
		overview += "\n"
	}
	if err := printOverview(inv, overview); err != nil {
		return err
	}
	if partitions {
		return invocation.PrintRows(inv, partitionRows(g))
	}
	if inv.JSON {
		return invocation.PrintRows(inv, backlogRows(g, why, inv.Terminal))
	}
	return invocation.PrintRows(inv, memberRows(g))
}

// printOverview prints text for people: as part of the result on a terminal, to standard error beside rows for a
// program, and not at all with --json.
func printOverview(inv *invocation.Invocation, text string) error {
	if inv.Tabular() {
		return inv.Write([]byte(text))
	}
	if !inv.JSON {
		fmt.Fprint(inv.Stderr, cli.EscapeFor(inv.Stderr, text))
	}
	return nil
}

func groupSummary(g *admin.Group) string {
	var b strings.Builder
	kind := "Group"
	if g.Type == stat.TypeShare {
		kind = "Kafka share group"
	}
	fmt.Fprintf(&b, "%s %q of topic %q is %s: %s, total lag %d, at most %d in a partition\n",
		kind, g.Group, g.Topic, g.State, cli.Count(g.Connected(), "connected member"), totalLag(g), g.Lag)
	fmt.Fprintf(&b, "Messages: %d in flight, %d waiting", g.InFlight, g.Waiting)
	if g.Delayed > 0 {
		fmt.Fprintf(&b, ", %d of them delayed", g.Delayed)
	}
	settings := settingsOf(g)
	if g.Skipped > 0 {
		fmt.Fprintf(&b, ", %d skipped", g.Skipped)
		if settings["tags"] != nil && settings["max_age_ms"] == nil {
			b.WriteString(" by the tag filter")
		}
	}
	b.WriteString("\n" + timeLag{g.LagMs}.summaryLine() + queueSummary(g))
	if settings == nil {
		return b.String()
	}
	var list []string
	for _, name := range slices.Sorted(maps.Keys(settings)) {
		if value := plain(settings[name]); value != "false" {
			list = append(list, name+" "+value)
		}
	}
	fmt.Fprintf(&b, "Settings: %s\n", cmp.Or(strings.Join(list, ", "), "the defaults"))
	return b.String()
}

// queueSummary returns the lines that only a work queue has.
func queueSummary(g *admin.Group) string {
	var b strings.Builder
	if job := g.OldestDue; job != nil {
		state, age := "waiting", time.Duration(job.AgeMs)*time.Millisecond
		if job.Running {
			state = "running"
		}
		fmt.Fprintf(&b, "Oldest job: due for %v, %s (partition %d, sequence %d)\n",
			age.Round(time.Second), state, job.Partition, job.Sequence)
	}
	if g.LimitedBy != "" {
		fmt.Fprintf(&b, "Limited by: %s %s; waiting uses no attempt\n", g.LimitedBy, plain(settingsOf(g)[g.LimitedBy]))
	}
	return b.String()
}

// partitionTable draws the partitions for people. Programs get partitionRows.
func partitionTable(g *admin.Group) string {
	type memberKey struct {
		replicaGroup string
		id           uint64
	}
	members := make(map[memberKey]stat.Member, len(g.Members))
	for _, m := range g.Members {
		members[memberKey{m.ReplicaGroup, m.Member}] = m
	}
	nobody := "-"
	named := slices.ContainsFunc(g.Members, func(m stat.Member) bool { return m.Client != "" || m.User != "" })
	if plain(settingsOf(g)["shared"]) == "true" {
		nobody, named = "shared", false
	}
	var b bytes.Buffer
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	header := "PARTITION\tACKNOWLEDGED UP TO\tEND\tLAG"
	if g.LagMs != nil {
		header += "\tTIME LAG"
	}
	header += "\tMEMBER\tCONNECTED FROM"
	if named {
		header += "\tCLIENT\tUSER"
	}
	if len(g.Partitions) > 0 && g.Partitions[0].ReplicaGroup != "" {
		header += "\tREPLICA GROUP"
	}
	fmt.Fprintln(w, header)
	for _, p := range g.Partitions {
		owner, m := nobody, members[memberKey{p.ReplicaGroup, p.Member}]
		if p.Member != 0 {
			owner = strconv.FormatUint(p.Member, 10)
		}
		fmt.Fprintf(w, "%d\t%d\t%d\t%d", p.Partition, p.AckFloor, p.LastSeq, p.Lag)
		if g.LagMs != nil {
			fmt.Fprint(w, "\t", cmp.Or(timeLag{p.LagMs}.String(), "-"))
		}
		fmt.Fprint(w, "\t", owner, "\t", cmp.Or(m.Addr, "-"))
		if named {
			fmt.Fprint(w, "\t", cmp.Or(m.Client, "-"), "\t", cmp.Or(m.User, "-"))
		}
		if p.ReplicaGroup != "" {
			fmt.Fprint(w, "\t", p.ReplicaGroup)
		}
		fmt.Fprintln(w)
	}
	_ = w.Flush() // to memory
	return b.String()
}
