package history

import (
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// producer sends the messages of a producerPlan, and records their outcomes.
type producer struct {
	*producerPlan
	sessions *sessions
	rec      *recorder
	// checkers answers the checks that a transactional producer gets.
	checkers *workers
	// extra counts the messages beyond the plan.
	extra int

	mu      sync.Mutex
	session *session
	life    *check.Producer
	// open are the messages that the current session has not answered, by id.
	open map[string]*check.Message
}

// start begins a new life. What the last one left open stays unknown.
func (p *producer) start() {
	p.mu.Lock()
	defer p.mu.Unlock()
	life, open, group := p.driver.promises, map[string]*check.Message{}, p.name
	if p.options["idempotent"] == "false" {
		life.Once, life.Ordered = false, false
	}
	if p.driver.has(transactions) {
		group = p.checkers.name
	}
	life.Started = p.rec.now()
	life.AsksFollowers = p.driver.port == kafkaPort && len(p.sessions.site.groups[0].Nodes) > 1
	p.session = p.sessions.start(p.name, "produce", group, p.clientPlan, func(s *session, fields []string) error {
		switch fields[0] {
		case "job":
			return p.checkers.listen(s, fields)
		case "pipelined":
			p.rec.update(func(*check.History) { p.rec.events[pipelined]++ })
			return nil
		case "raw":
			p.rec.update(func(*check.History) { p.rec.events[rawPublishes]++ })
			return nil
		}
		return p.answered(open, fields)
	})
	life.Name, life.TransactionalID = p.session.name, when(p.usesKafkaTransactions(), group)
	p.life, p.open = &life, open
}

func (p *producer) kill() {
	p.mu.Lock()
	s := p.session
	p.mu.Unlock()
	s.Kill()
}

func (p *producer) replace() {
	p.kill()
	p.start()
}

func (p *producer) send(b burst) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, planned := range b {
		m := planned.Message
		m.Value += planned.filler
		m.Producer, m.Sent, p.open[m.ID()] = p.life, p.rec.now(), &m
		p.rec.update(func(h *check.History) { h.Messages = append(h.Messages, &m) })
		decision := string(m.Decision)
		if m.Abandoned {
			decision = "abandon"
		} else if m.Transaction != "" && m.Transaction != m.ID() {
			decision = "more"
		}
		p.session.say("send", m.ID(), m.Key, m.Header, millis(m.Delay), decision, m.Value)
	}
}

// sendUnrecorded sends a message that is no part of the history. The recorder guards its outcome.
func (p *producer) sendUnrecorded(m *check.Message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open[m.ID()] = m
	p.session.say("send", m.ID(), m.Key, m.Header, "0", "", m.Value)
}

var failures = []check.Outcome{check.Refused, check.Declined, check.Failed, check.Leaderless}

func (p *producer) answered(open map[string]*check.Message, fields []string) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := open[fields[1]]
	if m == nil {
		return errors.New("no such message is waiting for an outcome")
	}
	delete(open, fields[1])
	p.rec.update(func(*check.History) {
		switch m.Answered = p.rec.now(); {
		case fields[0] == "ok" && len(fields) == 4:
			m.Outcome = check.Confirmed
			m.At, err = parsePosition(fields[2], fields[3])
		case slices.Contains(failures, check.Outcome(fields[0])):
			m.Outcome, m.Error = check.Outcome(fields[0]), strings.Join(fields[2:], " ")
		default:
			err = errors.New("unknown outcome")
		}
	})
	return err
}

// waiting returns the current session's name and how many outcomes it owes.
func (p *producer) waiting() (name string, count int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.session.name, len(p.open)
}
