package rocketclients

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Topics are those that the scenario needs. Each name is prefixed with the language and a hyphen, as are the groups'.
var Topics = []string{"normal", "tagged", "retried", "fifo", "delayed", "transactional"}

// Group is a consumer group that must exist with Attempts attempts, one second apart.
type Group struct {
	Name, Topic string
	Ordered     bool
}

// Attempts is how often a message is delivered in Groups.
const Attempts = 3

// Groups are created beforehand. Consumers create all others.
var Groups = []Group{{"retried", "retried", false}, {"fifo", "fifo", true}}

// Observations say what a client saw, by subject.
type Observations map[string]string

// Expected is what every client observes with MortarMQ.
var Expected = Observations{
	"push consumer":                  "same id, attempt 1, tag t, key k, property full",
	"simple consumer":                "same id, attempt 1, tag t, key k, property full",
	"born host":                      "missing",
	"message older than its group":   "delivered",
	"FIFO message to a normal topic": "accepted",
	"send to a missing topic":        "refused",
	"tags a || b":                    "a b",
	"FIFO with a failure":            "fail1-first:1 fail1-first:2 second:1 third:1",
	"other message group meanwhile":  "not blocked",
	"delay":                          "not early",
	"transactions delivered":         "abandoned committed",
	"transactions checked":           "abandoned",
	"push consumer's retries":        "fail1:1 fail1:2",
	"simple consumer's retries":      "fail1:1 fail1:2",
	"attempts before a dead letter":  "fail9:1 fail9:2 fail9:3",
	"dead letter":                    "same id, attempt 1, tag t, key k, property fail9",
}

// Differences describes each subject in which o differs from Expected.
func (o Observations) Differences() (lines []string) {
	for subject, want := range Expected {
		if o[subject] != want {
			lines = append(lines, fmt.Sprintf("%s: %q instead of %q", subject, o[subject], want))
		}
	}
	slices.Sort(lines)
	return lines
}

// Name returns the program's name for a topic or group.
func (p *Program) Name(suffix string) string { return p.Language + "-" + suffix }

// Message is what to send. Topic is given without its prefix.
type Message struct {
	Topic, Body, Tag, Key, Group, Decision string
	Due                                    time.Time
}

// Send sends a message and returns its id.
func (p *Program) Send(ctx context.Context, m Message) (string, error) {
	fields := []string{"send", p.Name(m.Topic), m.Body, m.Tag, m.Key, m.Group, "", m.Decision}
	if !m.Due.IsZero() {
		fields[6] = strconv.FormatInt(m.Due.UnixMilli(), 10)
	}
	for i := range fields {
		fields[i] = cmp.Or(fields[i], "-")
	}
	return p.Do(ctx, fields...)
}

// scenario keeps the first error, after which it does nothing.
type scenario struct {
	*Program
	ctx  context.Context
	seen Observations
	ids  map[string]string // by body
	due  time.Time
	err  error
}

// Observe runs the scenario. What has not happened when ctx ends is observed as missing. Afterwards the groups "push"
// and "simple" still consume the topic "normal".
func (p *Program) Observe(ctx context.Context) (Observations, error) {
	s := &scenario{Program: p, ctx: ctx, seen: Observations{}, ids: map[string]string{}}
	producer := []string{"producer"}
	for _, topic := range Topics {
		producer = append(producer, p.Name(topic))
	}
	for range 5 { // on a busy machine, the first TLS handshake of a JVM can outlast the clients' deadline
		_, s.err = p.Do(ctx, producer...)
		if s.err == nil || ctx.Err() != nil {
			break
		}
	}
	s.send(Message{Topic: "normal", Body: "early"})
	s.consume("push", "normal", "push", "*")
	s.consume("simple", "normal", "simple", "*")
	s.consume("simple", "tagged", "tagged", "a||b")
	for _, topic := range []string{"retried", "fifo", "delayed", "transactional"} {
		s.consume("push", topic, topic, "*")
	}
	s.sendAll()
	for _, step := range []func(){s.observePlain, s.observeOrder, s.observeRetries, s.observeTimed, s.observeSkipped} {
		if s.err == nil {
			step()
		}
	}
	return s.seen, s.err
}

func (s *scenario) consume(kind, topic, group, filter string) {
	if s.err == nil {
		_, s.err = s.Do(s.ctx, kind, s.Name(topic), s.Name(group), filter, "faulty")
	}
}

func (s *scenario) send(m Message) {
	if s.err == nil {
		s.ids[m.Body], s.err = s.Send(s.ctx, m)
	}
}

func (s *scenario) await(group, body string, n int) []Delivery {
	return s.Await(s.ctx, s.Name(group), body, n)
}

func (s *scenario) sendAll() {
	s.send(Message{Topic: "transactional", Body: "abandoned", Decision: "abandon"})
	s.send(Message{Topic: "transactional", Body: "rolled-back", Decision: "rollback"})
	s.send(Message{Topic: "transactional", Body: "committed", Decision: "commit"})
	s.send(Message{Topic: "normal", Body: "full", Tag: "t", Key: "k"})
	s.send(Message{Topic: "normal", Body: "fail1"})
	for _, tag := range []string{"c", "", "a", "b"} {
		s.send(Message{Topic: "tagged", Body: cmp.Or(tag, "untagged"), Tag: tag})
	}
	s.send(Message{Topic: "retried", Body: "fail9", Tag: "t", Key: "k"})
	s.send(Message{Topic: "retried", Body: "fail1"})
	for _, body := range []string{"fail1-first", "second", "third"} {
		s.send(Message{Topic: "fifo", Body: body, Group: "one"})
	}
	s.send(Message{Topic: "fifo", Body: "fail9-blocker", Group: "two"})
	s.send(Message{Topic: "fifo", Body: "free", Group: "three"})
	s.due = time.Now().Add(4 * time.Second).Truncate(time.Second) // the Python client takes whole seconds
	s.send(Message{Topic: "delayed", Body: "later", Due: s.due})
}

func (s *scenario) describe(all []Delivery, body string) string {
	found := withBody(all, body)
	if len(found) == 0 {
		return "missing"
	}
	d := found[0]
	return fmt.Sprintf("%s, attempt %s, tag %s, key %s, property %s",
		either(d.ID == s.ids[body], "same id", "other id"),
		d.Attempt, d.Tag, d.Key, d.Property)
}

func (s *scenario) observePlain() {
	pushed := s.await("push", "full", 1)
	s.seen["push consumer"] = s.describe(pushed, "full")
	s.seen["simple consumer"] = s.describe(s.await("simple", "full", 1), "full")
	s.seen["born host"] = either(len(pushed) > 0 && pushed[0].BornHost != "-", "set", "missing")
	_, err := s.Send(s.ctx, Message{Topic: "normal", Body: "mixed", Group: "g"})
	s.seen["FIFO message to a normal topic"] = either(err == nil, "accepted", "refused")
	_, err = s.Send(s.ctx, Message{Topic: "missing", Body: "lost"})
	s.seen["send to a missing topic"] = either(err == nil, "accepted", "refused")
}

func (s *scenario) observeOrder() {
	s.await("fifo", "third", 1)
	s.await("fifo", "free", 1)
	all := s.await("fifo", "fail9-blocker", Attempts)
	s.seen["FIFO with a failure"] = attempts(slices.DeleteFunc(slices.Clone(all), func(d Delivery) bool {
		return d.MessageGroup != "one"
	}))
	free, blocker := withBody(all, "free"), withBody(all, "fail9-blocker")
	overtook := len(free) > 0 && len(blocker) > 0 && free[0].At.Before(blocker[len(blocker)-1].At)
	s.seen["other message group meanwhile"] = either(overtook, "not blocked", "blocked")
}

func (s *scenario) observeRetries() {
	s.seen["push consumer's retries"] = attempts(withBody(s.await("retried", "fail1", 2), "fail1"))
	s.seen["simple consumer's retries"] = attempts(withBody(s.await("simple", "fail1", 2), "fail1"))
	s.await("retried", "fail9", Attempts)
	for s.ctx.Err() == nil { // RocketMQ has no route before the first dead letter
		if _, err := s.Do(s.ctx, "simple", "%DLQ%"+s.Name("retried"), s.Name("letters"), "*", "sound"); err == nil {
			break
		}
		time.Sleep(time.Second)
	}
	s.seen["dead letter"] = s.describe(s.await("letters", "fail9", 1), "fail9")
	s.seen["attempts before a dead letter"] = attempts(withBody(s.Deliveries(s.Name("retried")), "fail9"))
}

func (s *scenario) observeTimed() {
	if got := s.await("delayed", "later", 1); len(got) > 0 {
		s.seen["delay"] = either(got[0].At.Before(s.due), "early", "not early")
	}
	s.await("transactional", "committed", 1)
	s.seen["transactions delivered"] = bodies(s.await("transactional", "abandoned", 1))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen["transactions checked"] = strings.Join(slices.Compact(slices.Clone(s.checked)), " ")
}

// observeSkipped comes last, so that whatever should not be delivered has had time to be.
func (s *scenario) observeSkipped() {
	s.await("tagged", "a", 1)
	s.seen["tags a || b"] = bodies(s.await("tagged", "b", 1))
	early := withBody(s.Deliveries(s.Name("simple")), "early")
	s.seen["message older than its group"] = either(len(early) > 0, "delivered", "skipped")
}

func attempts(all []Delivery) string {
	var words []string
	for _, d := range all {
		words = append(words, d.Body+":"+d.Attempt)
	}
	return strings.Join(words, " ")
}

// bodies returns them sorted.
func bodies(all []Delivery) string {
	var words []string
	for _, d := range all {
		words = append(words, d.Body)
	}
	slices.Sort(words)
	return strings.Join(words, " ")
}

func either(condition bool, yes, no string) string {
	if condition {
		return yes
	}
	return no
}
