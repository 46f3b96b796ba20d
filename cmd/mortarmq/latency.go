package main

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/mortarmq/mortarmq/cmd/internal/cli"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/admin"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/waits/diagnosis"
)

func latencyCommand(inv *invocation.Invocation) *cobra.Command {
	duration, target := 10*time.Second, diagnosis.DefaultTarget
	c := &cobra.Command{
		Use:   "latency [TOPIC]",
		Short: "Measure publish and delivery latency, and name the cause if it is high",
		Long: `Watch the traffic on all nodes, and print the latency of TOPIC or of all topics, the stages of a publish,
each node's figures, the cause and its remedy. It sends no messages. One node in --admin is enough, because
that node asks the others. For a spread topic it covers that node's replica group.

The cause is none, cpu, disk, follower, network, overload or unknown. cpu covers quotas, other programs, steal
time and a frozen process. A node that is down is listed as missing. The exit code is 0
whatever the cause. The text is for people; scripts use --json.

With disk or follower, the report names the broker's own background work if the slow flushes coincide with it:
writeback, a sweep, a checkpoint, the creation of segments or the removal of files.

Whatever the cause, a wait names each group whose messages waited longer than --target, and what held them. Other
waits name quotas, memory budgets and refused publishes, which can concern any topic. Up to 20 are listed.

A warning names each node whose disk stalls or has stopped, even if the other nodes hide that from clients.

A batch counts as one publish. Delivery begins at the commit, so a message takes about the sum of the two. It
ends at the write to the consumer's socket, and so includes batching such as Kafka's fetch.min.bytes, which a wait
then names. It counts only for consumers that were waiting, not for a backlog.

The stages count each publish, and a node's FLUSH counts each write. ACK is the leader's wait for that follower,
and ROUND TRIP its latest probe of the link. CPU is the share of its CPUs that a node used. CPU WAIT adds up the
time that its threads waited for one, so it can exceed 100%.

The five topics whose publishes waited longest in total are listed; name a quiet topic to see it. The monitor
grant shows everything. Other users see the topics and groups of their grants, and their own quotas.`,
		Example:           "  mortarmq latency --target 5ms\n  mortarmq latency orders --duration 1m --json",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: cli.CompleteArg(admin.New(inv).TopicNames),
		RunE: cli.Action(func(ctx context.Context, args []string) error {
			if duration < diagnosis.MinDuration || duration > diagnosis.MaxDuration {
				return exit.Usagef("--duration is %v: use 1s to 5m", duration)
			}
			if target < diagnosis.MinTarget || target > diagnosis.MaxTarget {
				return exit.Usagef("--target is %v: use 0.1ms to 10s", target)
			}
			topic := ""
			if len(args) > 0 {
				topic = args[0]
				if topic == "" {
					return exit.Usagef("TOPIC is empty: is a shell variable unset?")
				}
			}
			return showLatency(ctx, inv, topic, duration, target)
		}),
	}
	c.Flags().Var(cli.Duration{Value: &duration, Positive: true}, "duration", "how long to watch, from 1s to 5m")
	c.Flags().Var(cli.Duration{Value: &target, Positive: true}, "target",
		"the latency above which a cause is sought and a wait is named, from 0.1ms to 10s")
	return c
}

func showLatency(ctx context.Context, inv *invocation.Invocation, topic string, duration, target time.Duration) error {
	if inv.Terminal {
		inv.Note("watching for %v", duration)
	}
	report, err := admin.New(inv).Latency(ctx, topic, duration, target)
	if err != nil {
		return err
	}
	if inv.JSON {
		return inv.PrintJSON(report)
	}
	var sections [][]byte
	if report.Publish.Count+report.Stages.Queue.Count > 0 {
		sections = append(sections, percentileTable(report))
	}
	if len(report.Nodes) > 0 {
		sections = append(sections, nodeLatencyTable(report.Nodes))
	}
	if len(report.Topics) > 0 {
		sections = append(sections, topicLatencyTable(report.Topics))
	}
	return inv.Write(bytes.Join(append(sections, latencyVerdict(report)), []byte("\n")))
}

func percentileTable(r *diagnosis.LatencyReport) []byte {
	t := cli.NewTable("LATENCY IN MS", "COUNT", "P50", "P99", "P99.9", "MAX")
	add := func(name string, p diagnosis.Percentiles) {
		t.Add(name, p.Count, formatLatency(p.P50Ms), formatLatency(p.P99Ms), formatLatency(p.P999Ms),
			formatLatency(p.MaxMs))
	}
	add("publish", r.Publish)
	scope := ""
	if r.Topic != "" {
		scope = " (all topics)"
	}
	add("  queue"+scope, r.Stages.Queue)
	add("  flush"+scope, r.Stages.Flush)
	add("  quorum"+scope, r.Stages.Quorum)
	add("  response"+scope, r.Stages.Response)
	add("commit to delivery", r.Delivery)
	return t.Render()
}

func nodeLatencyTable(nodes []diagnosis.NodeLatency) []byte {
	t := cli.NewTable("NODE", "FLUSH P99", "FLUSH MAX", "ACK P99", "ROUND TRIP", "CPU", "CPU WAIT", "THROTTLED", "STEAL")
	percent := func(p float64) string { return fmt.Sprintf("%.0f%%", p) }
	for _, n := range nodes {
		name, ack := fmt.Sprint(n.NodeID), 0.0
		if n.Leader {
			name += " (leader)"
		}
		if n.Ack != nil {
			ack = n.Ack.P99Ms
		}
		t.Add(name, formatLatency(n.Flush.P99Ms), formatLatency(n.Flush.MaxMs), formatLatency(ack),
			formatLatency(n.RoundTripMs), percent(n.CPUUsedPercent), percent(n.CPUWaitPercent),
			percent(n.CPUThrottledPercent), percent(n.CPUStealPercent))
	}
	return t.Render()
}

func topicLatencyTable(topics []diagnosis.TopicLatency) []byte {
	t := cli.NewTable("TOPIC", "PUBLISHES", "MEAN IN MS")
	for _, topic := range topics {
		t.Add(topic.Name, topic.Publishes, formatLatency(topic.MeanMs))
	}
	return t.Render()
}

func latencyVerdict(r *diagnosis.LatencyReport) (text []byte) {
	for _, node := range r.Missing {
		text = fmt.Appendf(text, "Missing: %s.\n", node.Reason)
	}
	text = fmt.Appendf(text, "Cause: %s. %s\n", r.Cause, r.Summary)
	if r.Remedy != "" {
		text = fmt.Appendf(text, "Remedy: %s\n", r.Remedy)
	}
	printedRemedy := r.Remedy
	add := func(label, summary, remedy string) {
		text = fmt.Appendf(text, "%s: %s\n", label, summary)
		if remedy != printedRemedy {
			printedRemedy = remedy
			text = fmt.Appendf(text, "  %s\n", remedy)
		}
	}
	for _, warning := range r.Warnings {
		add("Warning", warning.Summary, warning.Remedy)
	}
	for _, wait := range r.Waits {
		add("Wait", wait.Summary, wait.Remedy)
	}
	if len(r.Waits) > 0 && !r.WaitsComplete {
		text = append(text, "There may be more waits.\n"...)
	}
	return text
}

// formatLatency prints about as many digits as the histograms resolve. 0 means that nothing was measured.
func formatLatency(ms float64) string {
	switch {
	case ms == 0:
		return "-"
	case ms < 1:
		return fmt.Sprintf("%.2f", ms)
	case ms < 10:
		return fmt.Sprintf("%.1f", ms)
	}
	return fmt.Sprintf("%.0f", ms)
}
