package kafkaimport

import (
	"context"
	"strconv"
	"strings"
)

// Kafka Streams names an application's internal topics by its id, which is also its group, and one of these suffixes.
const (
	changelogSuffix   = "-changelog"
	repartitionSuffix = "-repartition"
)

// applicationOf returns the group that an internal topic of Kafka Streams belongs to, or "".
func (g groups) applicationOf(topicName string) (id string) {
	for name := range g {
		if strings.HasPrefix(topicName, name+"-") && len(name) > len(id) {
			id = name
		}
	}
	return id
}

// purgeCheck recognizes the messages that Kafka Streams deletes from a repartition topic once it has processed them.
// Nobody misses those.
type purgeCheck struct {
	cluster *cluster
	// groups are read when first needed. That is after the starts, so no purge is ahead of them.
	groups groups
}

// explains reports whether a purge is why p begins at start.
func (c *purgeCheck) explains(ctx context.Context, p partition, start int64) (purged bool, err error) {
	if !strings.HasSuffix(p.topic, repartitionSuffix) {
		return false, nil
	}
	if c.groups == nil {
		c.groups, err = c.cluster.groups(ctx, groupQuery{keep: anyPartition})
		if err != nil {
			return false, err
		}
	}
	application := c.groups[c.groups.applicationOf(p.topic)]
	at, ok := application.positions[p]
	if ok && at.offset >= start {
		return true, nil
	}
	if ok && !application.hasMembers {
		return false, nil
	}
	// The group is hidden, or it is running: a transaction's positions appear a moment after its commit, and Streams
	// may purge in between. Without retention, only a purge can have moved the start.
	set, err := c.cluster.configs(ctx, p.topic)
	return set.number(retentionMs, -1) < 0 && set.number(retentionBytes, -1) < 0, err
}

// noteStateDirectories warns of a changelog that goes back with new messages. A state directory records how far it
// has read the changelog, and would skip the updates that have lower offsets in Kafka.
func (m *move) noteStateDirectories(all groups, changelog string) {
	application := "that writes topic " + changelog
	if id := all.applicationOf(changelog); id != "" {
		application = strconv.Quote(id)
	}
	m.noteOnce("warning: delete the state directories of every instance of the Streams application %s before it "+
		"starts on Kafka; they hold MortarMQ's offsets, and would give wrong results", application)
}
