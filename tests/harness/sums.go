package harness

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// GroupSums are a group's numbers as /stats and /metrics give them.
type GroupSums struct {
	Group        string `json:"group"`
	Topic        string `json:"topic"`
	Published    uint64 `json:"published"`
	Acknowledged uint64 `json:"acknowledged"`
	Dropped      uint64 `json:"dropped"`
	Skipped      uint64 `json:"skipped"`
	DLQ          uint64 `json:"dlq"`
	InFlight     uint64 `json:"in_flight"`
	Waiting      uint64 `json:"waiting"`
	Lag          uint64 `json:"lag"`
}

// check tells what does not add up, nil if all does.
func (g *GroupSums) check(source string) error {
	if g.Published != g.Acknowledged+g.Dropped+g.Skipped+g.InFlight+g.Waiting {
		return fmt.Errorf("%s, group %s of topic %s: published %d is not acknowledged %d + dropped %d + skipped %d + in flight %d + waiting %d",
			source, g.Group, g.Topic, g.Published, g.Acknowledged, g.Dropped, g.Skipped, g.InFlight, g.Waiting)
	}
	if g.DLQ > g.Dropped {
		return fmt.Errorf("%s, group %s of topic %s: %d dead letters of %d dropped messages", source, g.Group, g.Topic, g.DLQ, g.Dropped)
	}
	return nil
}

// CheckSums reads the numbers of every group, from /metrics and from /stats, and returns what does not add up: what was
// published since the group's start is acknowledged, dropped, skipped, in flight or waiting at any moment, and no more letters are
// in a dead-letter topic than messages were dropped. The groups come back as /stats gives them, sorted by topic and name.
func (d *Daemon) CheckSums() ([]GroupSums, error) {
	fromMetrics, err := d.metricSums()
	if err != nil {
		return nil, err
	}
	var errs []error
	for i := range fromMetrics {
		errs = append(errs, fromMetrics[i].check("/metrics"))
	}
	var all []GroupSums
	for i := range fromMetrics {
		g, err := d.GroupStats(fromMetrics[i].Topic, fromMetrics[i].Group)
		if err != nil {
			if !d.lacksGroup(fromMetrics[i].Topic, fromMetrics[i].Group) {
				errs = append(errs, err)
			}
			continue
		}
		errs = append(errs, g.check("/stats"))
		all = append(all, g)
	}
	return all, errors.Join(errs...)
}

// lacksGroup reports whether /metrics no longer has a group. An idle group can expire between two requests.
func (d *Daemon) lacksGroup(topic, group string) bool {
	groups, err := d.metricSums()
	return err == nil && !slices.ContainsFunc(groups, func(g GroupSums) bool {
		return g.Topic == topic && g.Group == group
	})
}

// GroupStats returns the numbers of one group from /stats.
func (d *Daemon) GroupStats(topic, group string) (GroupSums, error) {
	g, err := d.GroupState(topic, group)
	if err != nil {
		return GroupSums{}, err
	}
	return g.GroupSums, nil
}

// metricSums collects the groups' metrics.
func (d *Daemon) metricSums() ([]GroupSums, error) {
	body, err := d.get("/metrics")
	if err != nil {
		return nil, err
	}
	groups := map[[2]string]*GroupSums{}
	for lines := bufio.NewScanner(strings.NewReader(string(body))); lines.Scan(); {
		name, labels, value, ok := splitMetric(lines.Text())
		// The held bytes come from the last retention check, so they can name a group that has just been deleted.
		if !ok || !strings.HasPrefix(name, "mortarmq_group_") || name == "mortarmq_group_retention_held_bytes" {
			continue
		}
		if name == "mortarmq_group_stalled" { // it also names Kafka groups, which have no sums
			continue
		}
		key := [2]string{labels["topic"], labels["group"]}
		g := groups[key]
		if g == nil {
			g = &GroupSums{Topic: key[0], Group: key[1]}
			groups[key] = g
		}
		switch strings.TrimPrefix(name, "mortarmq_group_") {
		case "published_total":
			g.Published = value
		case "acknowledged_total":
			g.Acknowledged = value
		case "dropped_total":
			g.Dropped = value
		case "skipped_total":
			g.Skipped = value
		case "dlq_total":
			g.DLQ = value
		case "in_flight":
			g.InFlight = value
		case "waiting":
			g.Waiting = value
		case "lag":
			g.Lag = value
		}
	}
	all := make([]GroupSums, 0, len(groups))
	for _, g := range groups {
		all = append(all, *g)
	}
	sort.Slice(all, func(i, j int) bool {
		if all[i].Topic != all[j].Topic {
			return all[i].Topic < all[j].Topic
		}
		return all[i].Group < all[j].Group
	})
	return all, nil
}

// splitMetric reads a line such as name{a="x",b="y"} 12.
func splitMetric(line string) (name string, labels map[string]string, value uint64, ok bool) {
	name, rest, ok := strings.Cut(line, "{")
	if !ok {
		return "", nil, 0, false
	}
	labels = map[string]string{}
	for !strings.HasPrefix(rest, "} ") {
		key, after, _ := strings.Cut(strings.TrimPrefix(rest, ","), "=")
		quoted, err := strconv.QuotedPrefix(after)
		if err != nil {
			return "", nil, 0, false
		}
		labels[key], _ = strconv.Unquote(quoted) // QuotedPrefix has validated it
		rest = after[len(quoted):]
	}
	f, err := strconv.ParseFloat(rest[len("} "):], 64)
	return name, labels, uint64(f), err == nil
}

func (d *Daemon) get(path string) ([]byte, error) {
	var b bytes.Buffer
	err := d.fetch(path, await.Limit, &b)
	return b.Bytes(), err
}
