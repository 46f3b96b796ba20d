package admin

import (
	"context"
	"encoding/json"
	"errors"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/waits/diagnosis"
)

// readingsTime is what a measurement may take beyond its duration, because a node that hangs delays its readings.
const readingsTime = 6 * time.Second

// latencyPath returns the route at which any node measures all nodes. topic may be empty.
func latencyPath(topic string, duration, target time.Duration) string {
	query := url.Values{"duration_ms": {strconv.FormatInt(duration.Milliseconds(), 10)}}
	if topic != "" {
		query.Set("topic", topic)
	}
	query.Set("target_ms", strconv.FormatFloat(float64(target.Microseconds())/1000, 'f', -1, 64))
	return "/api/v1/latency?" + query.Encode()
}

// Latency has one of the nodes in --admin measure the latency of a topic, or of all topics if that is empty.
func (c Client) Latency(
	ctx context.Context, topic string, duration, target time.Duration,
) (*diagnosis.LatencyReport, error) {
	web, err := c.transport()
	if err != nil {
		return nil, err
	}
	web.token = sync.OnceValues(web.token) // its file may be a pipe
	host, err := c.findMeasuringNode(ctx, web)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, duration+readingsTime+c.inv.Timeout)
	defer cancel()
	r, err := web.get(ctx, web.scheme+"://"+host+latencyPath(topic, duration, target))
	var requestErr *url.Error
	switch {
	case errors.Is(err, ErrNotFound) && topic != "":
		return nil, exit.Refusedf("there is no topic %q: 'mortarmq topics list' shows the names", topic)
	case exit.HasCode(err):
		return nil, err
	case errors.As(err, &requestErr):
		return nil, exit.Unreachablef("%s stopped responding during the measurement (%w): measure again, "+
			"or ask another node with --admin", host, requestErr.Err)
	case err != nil:
		return nil, exit.With(exit.Unreachable, err)
	}
	report := new(diagnosis.LatencyReport)
	if err := json.Unmarshal(r.body, report); err != nil {
		return nil, exit.Refusedf("%s is not a compatible MortarMQ admin port: %w", host, err)
	}
	return report, nil
}

// findMeasuringNode returns the first admin address to show that it is up.
func (c Client) findMeasuringNode(ctx context.Context, web *transport) (string, error) {
	hosts, err := c.inv.AdminHosts()
	if err != nil {
		return "", err
	}
	ctx, cancel := c.inv.RequestContext(ctx)
	defer cancel()
	type result struct {
		host string
		err  error
	}
	results := make(chan result, len(hosts))
	for _, host := range hosts {
		go func() {
			_, err := web.get(ctx, web.scheme+"://"+host+"/api/v1/latency/counters")
			results <- result{host, err}
		}()
	}
	var problems []error
	for range hosts {
		r := <-results
		if r.err == nil {
			return r.host, nil
		}
		problems = append(problems, r.err)
	}
	if i := slices.IndexFunc(problems, exit.HasCode); i >= 0 {
		return "", problems[i]
	}
	return "", exit.Unreachablef("%s", describeProblems(problems))
}
