package admin

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// A response of /stats is large if its groups have more than largeStatsPartitions in all. Its snapshot stays in memory
// until the client has read it, so maxLargeStats bounds how many are being sent. docs/reference/limits.md lists both.
const (
	largeStatsPartitions = 50_000
	maxLargeStats        = 1
)

// statsHandler serves /stats.
type statsHandler struct {
	view           func(http.ResponseWriter, *http.Request, coord.Query) (*Snapshot, bool)
	largeResponses chan struct{}
}

func (h statsHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	topic, group := r.FormValue("topic"), r.FormValue("group")
	if topic == "" && group == "" {
		http.Error(w, "a filter is required: /stats?topic=NAME, /stats?group=NAME or both", http.StatusBadRequest)
		return
	}
	unsettled := group != "" && r.FormValue("unsettled") == "listed"
	q := coord.Query{Topics: topic != "", Groups: true, Unsettled: unsettled, Topic: topic, Group: group}
	snap, ok := h.view(w, r, q)
	if ok && countGroupPartitions(snap) > largeStatsPartitions {
		select {
		case h.largeResponses <- struct{}{}:
		default: // wait without the snapshot
			select {
			case h.largeResponses <- struct{}{}:
				snap, ok = h.view(w, r, q)
			case <-r.Context().Done():
				return
			}
		}
		defer func() { <-h.largeResponses }()
	}
	if ok {
		writeStats(w, snap, topic, group, filterOf(r))
	}
}

func countGroupPartitions(snap *Snapshot) (n int) {
	for i := range snap.Coord.Groups {
		n += len(snap.Coord.Groups[i].Parts)
	}
	for i := range snap.Kafka {
		for _, t := range snap.Kafka[i].Topics {
			n += len(t.Partitions)
		}
	}
	return n
}

// writeStats encodes one group at a time, because the whole response can be as large as the groups themselves.
func writeStats(w http.ResponseWriter, snap *Snapshot, topic, group string, visible *coord.Filter) {
	var topics []stat.Topic
	groups := selectGroups(snap.Coord, topic, group)
	if topic != "" {
		topics = withVisibleGroups(topicsOf(snap.Coord, topic, true), visible)
		if len(topics) == 0 {
			noTopic(w)
			return
		}
	} else if len(groups)+len(snap.Kafka) == 0 {
		http.Error(w, "there is no group of this name that your grants cover; see /groups", http.StatusNotFound)
		return
	}
	summaries := stat.MarkShareGroups(groupsOf(snap.Coord, topic, group, false), snap.Kafka)

	beginJSON(w, http.StatusOK)
	out := listWriter{w: bufio.NewWriter(w), separator: "{"}
	out.writeList("topics", len(topics), func(i int) any { return &topics[i] })
	out.writeList("groups", len(groups), func(i int) any {
		detailed := groupOf(groups[i], true)
		detailed.Type = summaries[i].Type
		return &detailed
	})
	if len(snap.Kafka) > 0 {
		out.writeList("kafka_groups", len(snap.Kafka), func(i int) any { return &snap.Kafka[i] })
	}
	out.finish()
}

// selectGroups returns the groups called name that read topic, sorted by name and topic; "" stands for any.
func selectGroups(s *coord.Stats, topic, name string) (list []*coord.GroupStats) {
	for i := range s.Groups {
		if g := &s.Groups[i]; (topic == "" || g.Topic == topic) && (name == "" || g.Name == name) {
			list = append(list, g)
		}
	}
	slices.SortStableFunc(list, func(a, b *coord.GroupStats) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Topic, b.Topic))
	})
	return list
}

// listWriter writes a JSON object of lists, indented as by reply. It stops at the first error.
type listWriter struct {
	w         *bufio.Writer
	separator string // precedes the next list
	err       error
}

func (l *listWriter) printf(format string, args ...any) {
	if l.err == nil {
		_, l.err = fmt.Fprintf(l.w, format, args...)
	}
}

func (l *listWriter) writeList(name string, n int, element func(i int) any) {
	l.printf("%s\n  %q: [", l.separator, name)
	l.separator = ","
	for i := 0; i < n && l.err == nil; i++ {
		var encoded []byte
		encoded, l.err = json.MarshalIndent(element(i), "    ", "  ")
		end := ","
		if i == n-1 {
			end = "\n  "
		}
		l.printf("\n    %s%s", encoded, end)
	}
	l.printf("]")
}

func (l *listWriter) finish() {
	l.printf("\n}\n")
	_ = l.w.Flush() // the only error is that the client has gone
}
