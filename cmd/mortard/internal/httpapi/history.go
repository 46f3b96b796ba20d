package httpapi

import (
	"context"
	"math"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/msgjson"
	"github.com/mortarmq/mortarmq/cmd/mortard/internal/monitor"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
)

// Start begins to record the history. Close ends that.
func (a *API) Start() {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		a.monitor.Run(ctx)
	}()
	a.stopMonitor = func() {
		cancel()
		<-done
	}
}

func (a *API) stats(ctx context.Context, q coord.Query) (*coord.Stats, error) {
	snap, err := a.snapshot(ctx, q)
	if err != nil {
		return nil, err
	}
	return snap.Coord, nil
}

type historyInput struct {
	Topic string `query:"topic" maxLength:"255" doc:"Only this topic and its groups. Default: all that the caller may see"`
	Group string `query:"group" maxLength:"255" doc:"Only this group of the topic"`
	After string `query:"after" maxLength:"64" doc:"Only samples after an RFC 3339 time, or an age such as 5m"`
}

type history struct {
	Samples []sample `json:"samples" doc:"Oldest first; 5 s apart, or up to 50 s on a broker with many partitions. Empty for an unknown topic or group"`
}

type sample struct {
	Time         string   `json:"time" doc:"When the sample was taken, in RFC 3339"`
	Published    float64  `json:"published_per_s" doc:"Messages stored per second since the sample before"`
	Acknowledged float64  `json:"acknowledged_per_s" doc:"Messages acknowledged per second, summed over the groups"`
	Due          uint64   `json:"due" doc:"Messages that are due and not acknowledged"`
	Latency      *latency `json:"latency,omitempty" doc:"From publish to acknowledgement, over all topics; only a leader records it"`
	Partial      bool     `json:"partial,omitempty" doc:"The figures may be too low: a sample has only the 1,000 busiest topics and groups"`
}

func (a *API) getHistory(ctx context.Context, in *historyInput) (history, error) {
	after, err := parseTime("after", in.After)
	if err != nil {
		return history{}, err
	}
	who := callerOf(ctx)
	sel := monitor.Selection{Name: monitor.Name{Topic: in.Topic, Group: in.Group}}
	switch {
	case in.Group != "" && in.Topic == "":
		err = invalid("group was given without topic: name the group's topic too")
	case in.Group != "":
		err = who.Check("HTTP get-history", access.Need{Action: access.DescribeGroup, Topic: in.Topic, Group: in.Group})
	case in.Topic != "":
		err = who.Check("HTTP get-history", access.Need{Action: access.Describe, Topic: in.Topic})
	}
	if err != nil {
		return history{}, err
	}
	if !who.sees("*", "*") {
		sel.Visible = who.sees
	}
	out := history{Samples: []sample{}}
	// The census may add a sample. If it fails, the earlier ones are still of use.
	if census, err := a.monitor.Census(ctx); err == nil && in.Topic != "" && !census.Has(sel.Name) {
		return out, nil
	}
	if !after.IsZero() {
		after = after.Add(time.Millisecond - 1) // the caller knows a sample's time to the millisecond
	}
	for _, p := range a.monitor.Points(sel, after) {
		s := sample{msgjson.Time(p.Time), rounded(p.Published), rounded(p.Acknowledged), p.Due, nil, p.Partial}
		if p.Latency.Count > 0 && in.Topic == "" {
			s.Latency = &latency{p.Latency.P50Ms, p.Latency.P99Ms}
		}
		out.Samples = append(out.Samples, s)
	}
	return out, nil
}

func rounded(rate float64) float64 { return math.Round(rate*100) / 100 }
