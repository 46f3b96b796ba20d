package rows

import (
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/systems"
)

// inventoryEntry describes the rows that match one of its patterns, which spaces separate.
type inventoryEntry struct{ patterns, about string }

func (e inventoryEntry) matches(name string) bool {
	return slices.ContainsFunc(strings.Fields(e.patterns), func(pattern string) bool {
		matched, err := path.Match(pattern, name)
		return err == nil && matched
	})
}

// rowInventory describes the rows. A name belongs to the first entry that matches it.
var rowInventory = []inventoryEntry{
	{"publish-100b publish-1k cluster-100b cluster-1k", "One producer at full speed, on one node or three."},
	{"publish-100b-keyed partitions-32 partitions-256", "One producer at full speed, with keys."},
	{"shards-1k", "Eight producers on 1, 2, 4 or 8 shards."},
	{"sustained-1k", "One producer, for 1.25 times the kernel's limit of dirty pages."},
	{"single-1k", "One publish at a time."},
	{"publish-1k-far delivery-2000-far", "The client receives everything 2 ms late."},
	{"remote-*", "One producer at full speed, or a cached backlog, over a TCP round trip of 10 ms. It needs root."},
	{"cluster-1k-far", "cluster-1k with a proxy that adds at least 1 ms each way between nodes."},
	{"delivery-* cluster-delivery-*", "A fixed rate, with a consumer group, on one node or three."},
	{"tail-*", "The same in long turns, for the highest percentiles."},
	{"steady-deletion", "steady-4, while retention deletes 1 GiB of another topic."},
	{"steady-expiring", "steady-1000 with a retention of 10 s, so that every partition starts and deletes segments."},
	{"steady-*", "Two minutes of 1,000 messages/s over so many partitions, on one node or three."},
	{TmpfsRow, "delivery-1000 with the data in /dev/shm: the software's own latency."},
	{PreadRow, "delivery-1000 without io_uring."},
	{"trace-*", "delivery-100000 beside an independent writer, with a line for each turn."},
	{"headline-*", "Latency beside Kafka's: on one node, and with a stalling disk as root."},
	{"backlog-100b backlog-1k", "A new consumer group reads a cached backlog. RocketMQ's is a quarter of the size."},
	{"backlog-first-read backlog-beyond-memory", "The first read of a new backlog."},
	{"transactions-100", "One Kafka producer commits 100 messages of 1 KiB at a time."},
	{"disk-1k", "Bytes written per byte of payload."},
	{"idle-memory peak-memory", "A new broker's memory, idle or at full speed."},
	{"quiet-topic", "Delivery beside four backlog readers."},
	{"neighbors-*", "A quiet topic, while 4 or 12 producers fill another at full speed, which a consumer may read."},
	{"cluster-neighbors-*", "The same on three nodes. -far adds a round trip of 2 ms between them."},
	{"beside-slow-consumers", "A quiet topic, while 20 consumers read 48 MiB in 32 partitions, each at 400 kB/s."},
	{"beside-waiting-consumers", "A quiet topic, while 2,000 consumers wait at the end of one partition."},
	{"beside-deletion", "A quiet topic, while a topic of 3 GiB, four times --backlog-bytes, is deleted."},
	{"jobs-flow", "Jobs per second through four workers of a work queue, with 32 publishes in flight."},
	{"jobs-backlog", "Jobs per second, when the workers start after the last publish."},
	{"jobs-start", "The time from when a publish is due until its job starts, at 200 a second."},
	{"queues-publish-*", "One caller or 64, each of which waits for its response."},
	{"queues-delivery", "The time from when a publish is due until an idle worker has it, at 200 a second."},
	{"queues-work-*", "Jobs per second from a backlog: one worker with one handler, or eight with eight each."},
	{"publish-5000 publishers-1000", "5,000 messages/s from one client or from 1,000, with and without TLS."},
	{"publishers-1000-waiting", "Each of 1,000 clients sends after its last response."},
	{"groups-50*", "100 or 500 messages/s, delivered to 50 groups."},
	{"partitions-1000", "2,000 keyed messages/s over 1,000 partitions."},
	{"beside-100mb", "Delivery of 500 messages/s beside 100 MB/s on another topic."},
	{"java-*", "Kafka's Java producer with default batches, at full speed or at 20,000 messages/s."},
	{"cluster-single", "One publish at a time on three nodes, with and without peer_tls."},
	{"cluster-publish cluster-publish-5000", "The same at full speed, or at 5,000 messages/s."},
	{"cluster-backlog-*", "A backlog on three nodes, by default and from the leader only. An idle leader serves both."},
	{"model-*", "Eight publishers on one shard or eight, on three nodes with a modelled device."},
	{"links-*-loopback", "One shard or four on three nodes: one producer at full speed, or delivery of 1,000 messages/s."},
	{"links-rate-*", "That producer, with nodes 2 ms apart and 80 Mbit/s for each connection or in total."},
	{"links-quiet-*", "A quiet topic over those links, while four producers fill a topic on another shard."},
	{"fault-*-disk-*", "One of three disks stalls for 150 ms in every second, or 15 ms in every 200. It needs root."},
	{"fault-leader-device", "The leader's device stops for 10 s. It needs root."},
	{"fault-*-pause", "One of three processes is paused for 3 s."},
	{"fault-leader-stop fault-leader-kill", "The leader gets SIGTERM or SIGKILL."},
	{"fault-*-lease-*", "Go and JavaScript applications lose their leader. It needs Node.js."},
	{IdleClientsRow, "What 10,000 idle consumers cost three nodes, and how soon they are back after a failover."},
}

// WriteInventory prints what can be measured: the rows, their sets and the systems.
func WriteInventory(w io.Writer) error {
	var b strings.Builder
	b.WriteString("Rows, for ROWS= or --rows\n")
	describe(&b, rowInventory, Names())
	b.WriteString("\nA * in a name matches any text.\n")
	for _, set := range SetNames() {
		b.WriteString("\nROWS=" + set + " selects\n" + nameLines(InSet(set)))
	}
	b.WriteString("\nSystems of the rows, for --systems\n" + nameLines(systems.Names()))
	_, err := io.WriteString(w, b.String())
	return err
}

// describe prints each entry below the names that belong to it.
func describe(b *strings.Builder, entries []inventoryEntry, names []string) {
	members := make([][]string, len(entries))
	for _, name := range names {
		if i := slices.IndexFunc(entries, func(e inventoryEntry) bool { return e.matches(name) }); i >= 0 {
			members[i] = append(members[i], name)
		}
	}
	for i, e := range entries {
		fmt.Fprintf(b, "%s      %s\n", nameLines(members[i]), e.about)
	}
}

// nameLines lists names in indented lines that fit a terminal.
func nameLines(names []string) (text string) {
	const namesPerLine = 4
	for line := range slices.Chunk(names, namesPerLine) {
		text += "  " + strings.Join(line, "  ") + "\n"
	}
	return text
}
