//go:build interop

package differential

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// admin is the client that sends whatever needs no connection of its own.
const admin = "admin"

// run is one seed: its random numbers, both brokers, and what the generators know of Kafka's state.
type run struct {
	*rand.Rand
	t           *testing.T
	suite       *suite
	seed        uint64
	prefix      string
	kafka, ours *side
	reported    map[string]bool
	serial      int
	barriers    int
	// referred has the APIs for which a follower has sent the client to the leader.
	referred []kmsg.Key

	topics    []*topic
	producers []*producer
	groups    []*group

	transactions transactions
	// late has the requests that are still under way.
	late []func()
	// created has the name of every topic that may exist.
	created []string
}

// exchange is one request, sent to both brokers.
type exchange struct {
	req         kmsg.Request
	situation   string
	kafka, ours *call
}

func (r *run) chance(percent int) bool { return r.IntN(100) < percent }

func pick[T any](r *run, choices ...T) T { return choices[r.IntN(len(choices))] }

// some returns from one to most of the choices, in random order.
func some[T any](r *run, most int, choices []T) (chosen []T) {
	for _, i := range r.Perm(len(choices))[:1+r.IntN(min(most, len(choices)))] {
		chosen = append(chosen, choices[i])
	}
	return chosen
}

// fresh returns a name that this seed has not used.
func (r *run) fresh(stem string) string {
	r.serial++
	return stem + strconv.Itoa(r.serial)
}

// anyVersion gives a request one of the versions that both brokers serve.
func anyVersion[R kmsg.Request](r *run, req R) R { return since(r, 0, req) }

// since is anyVersion for a request that needs at least the given version.
func since[R kmsg.Request](r *run, oldest int16, req R) R {
	lowest, highest := r.suite.shared(req.Key())
	lowest = min(max(lowest, oldest), highest)
	req.SetVersion(lowest + int16(r.IntN(int(highest-lowest)+1)))
	return req
}

// ask sends a request to both brokers, compares the responses and returns Kafka's.
func (r *run) ask(req kmsg.Request) kmsg.Response { return r.askIn("", req) }

// askIn is ask for a request that is unusual in the way that situation says.
func (r *run) askIn(situation string, req kmsg.Request) kmsg.Response {
	return r.collect(r.send(admin, situation, req))
}

func (r *run) send(client, situation string, req kmsg.Request) *exchange {
	sent, err := clone(req)
	r.check(err)
	e := &exchange{req: sent, situation: situation}
	e.kafka, err = r.kafka.send(client, req)
	r.check(err)
	e.ours, err = r.ours.send(r.route(client, req), req)
	r.check(err)
	r.suite.noteSent(req)
	return e
}

// collect waits for both responses, compares them and returns Kafka's.
func (r *run) collect(e *exchange) kmsg.Response {
	receive := func(s *side, c *call) (kmsg.Response, *tree) {
		resp, err := s.receive(c)
		if err != nil {
			return e.req.ResponseKind(), &tree{value: err.Error()}
		}
		return resp, s.tree(resp)
	}
	resp, kafka := receive(r.kafka, e.kafka)
	_, ours := receive(r.ours, e.ours)
	api := kmsg.NameForKey(e.req.Key())
	title := strings.TrimSpace(fmt.Sprintf("%s v%d %s", api, e.req.GetVersion(), e.situation))
	if *traceFlag {
		r.t.Logf("%s %v\n=> %v", title, r.kafka.tree(e.req), kafka)
	}
	var report strings.Builder
	diverged := false
	for _, d := range compare("", kafka, ours) {
		if r.suite.excuse(api, e.situation, d) {
			continue
		}
		diverged = diverged || diverges(api, d)
		if kind := api + e.situation + withoutKeys(d.field); !r.reported[kind] || diverges(api, d) {
			r.reported[kind] = true
			fmt.Fprintf(&report, "DIFFERENCE in %s: %s is %.300s in Kafka, %.300s here\n",
				title, d.field, d.kafka, d.ours)
		}
	}
	if report.Len() > 0 {
		r.t.Errorf("seed %d\n%srequest:  %.4000v\nKafka:    %.4000v\nMortarMQ: %.4000v\nreplay:   %s",
			r.seed, &report, r.kafka.tree(e.req), kafka, ours, r.replay())
	}
	if diverged {
		r.t.FailNow()
	}
	return resp
}

// diverges reports whether only one broker may have changed its state. Later differences would be mere consequences.
func diverges(api string, d difference) bool {
	outcome := strings.HasSuffix(d.field, "ErrorCode") && (d.kafka == "0" || d.ours == "0")
	return d.field == "response" || (outcome && !matches(`(Describe|List|Find|Metadata|OffsetFor).*|.*Fetch`, api))
}

func (r *run) replay() string {
	command := fmt.Sprint("go test -C tests/ports/kafka -tags=interop ./differential -run Interop ",
		"-args -trace -seeds 1 -seed ", r.seed) // go test has a -trace of its own
	if *bothKafkaFlag {
		command += " -both-kafka"
	}
	if *onlyFlag != "" {
		command += fmt.Sprintf(" -only '%s'", *onlyFlag)
	}
	return command
}

func (r *run) check(err error) {
	if err != nil {
		r.t.Helper()
		r.t.Fatalf("seed %d: %v\nreplay: %s", r.seed, err, r.replay())
	}
}

func (r *run) sides() []*side { return []*side{r.kafka, r.ours} }

// look asks one broker, without comparing.
func (r *run) look(s *side, req kmsg.Request) kmsg.Response {
	c, err := s.send("observer", req)
	r.check(err)
	resp, err := s.receive(c)
	r.check(err)
	return resp
}

// await is await.True with the failure report of a run.
func (r *run) await(what string, done func() bool) {
	r.check(await.Poll(context.Background(), what, func() error {
		if !done() {
			return errors.New("not yet")
		}
		return nil
	}))
}

// awaitMetadata waits until Kafka's broker has applied the changes that its controller has confirmed, which it does
// asynchronously and in order. It makes a later change, to the config of an unused group, and waits to see it. That is
// done twice, because a broker shows a set of changes before it has finished acting on them.
func (r *run) awaitMetadata() {
	const resource, name = kmsg.ConfigResourceTypeGroupConfig, "consumer.session.timeout.ms"
	for range 2 {
		r.barriers++
		value := strconv.Itoa(45_000 + r.barriers)
		for _, s := range r.sides() {
			if !s.isKafka {
				continue
			}
			r.look(s, &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
				ResourceType: resource, ResourceName: r.prefix,
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
			}}})
			describe := &kmsg.DescribeConfigsRequest{Version: 1, Resources: []kmsg.DescribeConfigsRequestResource{{
				ResourceType: resource, ResourceName: r.prefix, ConfigNames: []string{name},
			}}}
			r.await("Kafka has applied its metadata", func() bool {
				configs := r.look(s, describe).(*kmsg.DescribeConfigsResponse).Resources[0].Configs
				return len(configs) == 1 && *configs[0].Value == value
			})
		}
	}
}

// cleanUp removes what the seed created, so that a long run stays within both brokers' limits.
func (r *run) cleanUp() {
	slices.Sort(r.created)
	for _, s := range r.sides() {
		for _, g := range r.groups {
			leave := &kmsg.LeaveGroupRequest{Version: 3, Group: g.name}
			for _, m := range r.describe(s, g).Members {
				leave.Members = append(leave.Members, kmsg.LeaveGroupRequestMember{MemberID: m.MemberID})
			}
			r.look(s, leave)
			r.look(s, &kmsg.DeleteGroupsRequest{Groups: []string{g.name}})
		}
		names := slices.Compact(slices.Clone(r.created))
		r.look(s, &kmsg.DeleteTopicsRequest{Version: 1, TopicNames: names, TimeoutMillis: timeoutMs})
		for client := range maps.Clone(s.conns) {
			s.hangUp(client)
		}
	}
}
