package sim

import (
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/protocol"
)

// kafkaProducer runs one transaction after the other under a transactional id, one request at a time. It commits,
// aborts, crashes, stalls beyond its timeout, and carries on after a rival has taken its id. When the faults end it
// stops where it is, and leaves the rest to the broker.
type kafkaProducer struct {
	l  *kafkaLoad
	w  *world
	id string
	// modern: it uses version 2 of the protocol once the cluster offers that.
	modern bool

	producer  kafkatxn.Producer
	timeout   time.Duration
	sequences map[place]uint32

	tx    *kafkaTx
	added map[place]bool
	began time.Duration
	v2    bool
	// last is its newest batch, for the partition lastAt.
	last   port.Append
	lastAt place
	// firstEpoch and lastEpoch are those of the leaders that have answered the requests of tx.
	firstEpoch, lastEpoch uint32
}

// request is a call of the coordinator on a node.
type request func(h *host, m *kafkatxn.Machine, done func(kafkatxn.Code))

func (p *kafkaProducer) caller() kafkatxn.Caller {
	return kafkatxn.Caller{ID: p.id, Producer: p.producer, Begins: p.v2}
}

// persist repeats attempt until one calls finish. It skips an attempt's late outcome, and has only one in the network,
// so that no request of one transaction arrives during the next. See delayRequests for that.
func (p *kafkaProducer) persist(attempt func(finish func(then func()))) {
	if p.l.s.quiet {
		return
	}
	current := true
	attempt(func(then func()) {
		if current {
			current = false
			then()
		}
	})
	p.w.after(p.w.between(10*time.Millisecond, 150*time.Millisecond), func() {
		if current {
			current = false
			p.persist(attempt)
		}
	})
}

// send makes one attempt at r.
func (p *kafkaProducer) send(r request, done func(code kafkatxn.Code, epoch uint32)) {
	p.l.onLeader(func(h *host, v *engine.View) {
		_ = v.Engine.KafkaTransactions(func(m *kafkatxn.Machine) { // a refusal counts as a lost request
			r(h, m, func(code kafkatxn.Code) { p.w.after(p.l.latency(), func() { done(code, v.Epoch) }) })
		})
	})
}

// ask repeats r until its result is final.
func (p *kafkaProducer) ask(r request, then func(kafkatxn.Code)) {
	p.persist(func(finish func(func())) {
		p.send(r, func(code kafkatxn.Code, epoch uint32) {
			if code != kafkatxn.Busy && code != kafkatxn.Unavailable {
				finish(func() {
					p.lastEpoch = epoch
					if p.firstEpoch == 0 {
						p.firstEpoch = epoch
					}
					then(code)
				})
			}
		})
	})
}

// call is ask for a request that only a lost id can make fail.
func (p *kafkaProducer) call(r request, then func()) {
	p.ask(r, func(code kafkatxn.Code) { p.expectOK(code, then) })
}

func (p *kafkaProducer) expectOK(code kafkatxn.Code, then func()) {
	switch code {
	case kafkatxn.OK:
		then()
	case kafkatxn.Fenced:
		p.w.count(kafkaFenced)
		p.restart()
	case kafkatxn.InvalidState:
		p.w.fail("Kafka transaction %d was aborted, but its producer is not fenced", p.tx.number)
	default:
		p.w.fail("Kafka producer %s %+v got error %d from the coordinator", p.id, p.producer, code)
	}
}

// initRequest takes the id for a new producer, which it passes to got.
func (p *kafkaProducer) initRequest(timeout time.Duration, got func(kafkatxn.Producer)) request {
	return func(_ *host, m *kafkatxn.Machine, done func(kafkatxn.Code)) {
		c := kafkatxn.Caller{ID: p.id, Producer: kafkatxn.NoProducer}
		m.Init(c, timeout, p.w.rng.Int64(), func(producer kafkatxn.Producer, code kafkatxn.Code) {
			got(producer)
			done(code)
		})
	}
}

func addRequest(c kafkatxn.Caller, at place) request {
	return func(_ *host, m *kafkatxn.Machine, done func(kafkatxn.Code)) {
		m.AddPartitions(c, []kafkatxn.Partition{{Topic: at.topic, Partition: at.partition}}, done)
	}
}

func stageRequest(c kafkatxn.Caller, tx *kafkaTx) request {
	return func(_ *host, m *kafkatxn.Machine, done func(kafkatxn.Code)) {
		m.Stage(c, []kafkatxn.Row{{Key: tx.offsetKey(), Value: []byte{1}}}, done)
	}
}

// restart begins as a new process.
func (p *kafkaProducer) restart() {
	p.timeout = time.Duration(500+p.w.rng.IntN(4000)) * time.Millisecond
	p.persist(func(finish func(func())) {
		var given kafkatxn.Producer
		take := p.initRequest(p.timeout, func(got kafkatxn.Producer) { given = got })
		p.send(take, func(code kafkatxn.Code, _ uint32) {
			if code == kafkatxn.OK {
				finish(func() {
					p.producer, p.sequences = given, map[place]uint32{}
					p.next()
				})
			}
		})
	})
}

// rival has another process ask for the id, once. The leader may die before it has answered.
func (p *kafkaProducer) rival() {
	take := p.initRequest(p.timeout, func(kafkatxn.Producer) {})
	p.send(func(h *host, m *kafkatxn.Machine, done func(kafkatxn.Code)) {
		p.l.strike(h, 5*p.l.risk)
		take(h, m, done)
	}, func(kafkatxn.Code, uint32) {})
}

func (p *kafkaProducer) next() {
	p.tx, p.added, p.firstEpoch = p.l.newTx(), map[place]bool{}, 0
	p.began, p.v2 = p.w.now, p.modern
	p.w.after(p.w.between(0, 100*time.Millisecond), p.produce)
}

// proceed chooses what follows a batch.
func (p *kafkaProducer) proceed() {
	pause, step := p.w.between(0, 30*time.Millisecond), p.produce
	switch n := p.w.rng.IntN(100); {
	case n < 55:
	case n < 75:
		step = func() { p.stage(func() { p.end(true) }) }
	case n < 82:
		step = func() { p.end(true) }
	case n < 88:
		step = func() { p.stage(func() { p.end(false) }) }
	case n < 93:
		step = func() { p.end(false) }
	case n < 95:
		step = p.restart
	case n < 99:
		p.rival()
		pause = p.w.between(0, 500*time.Millisecond)
	default:
		pause = p.timeout + p.w.between(-100*time.Millisecond, 100*time.Millisecond)
		if p.w.chance(0.5) {
			step = func() { p.end(p.w.chance(0.7)) }
		}
	}
	p.w.after(pause, step)
}

func (p *kafkaProducer) produce() {
	at, c := p.l.anyPartition(), p.caller()
	if p.added[at] {
		p.appendBatch(at)
		return
	}
	p.call(addRequest(c, at), func() {
		p.added[at] = true
		p.appendBatch(at)
	})
}

func (p *kafkaProducer) appendBatch(at place) {
	b := p.l.newBatch(p.tx, at)
	p.sendBatch(at, port.Append{Batch: b, Transactional: true, FromZero: p.v2, Producer: port.EpochProducer{
		ID: uint64(p.producer.ID) | engine.KafkaProducerBit, Epoch: uint16(p.producer.Epoch), Sequence: p.sequences[at],
	}})
}

func (p *kafkaProducer) sendBatch(at place, a port.Append) {
	p.lastAt, p.last = at, a
	p.persist(func(finish func(func())) {
		p.l.appendTo(at, a, func(code protocol.ErrorCode, epoch uint32) {
			switch code {
			case 0:
				finish(func() {
					p.sequences[at] += uint32(batch.Count(a.Batch))
					p.proceed()
				})
			case protocol.CodeTxUnknown:
				finish(func() { p.gateClosed(at, a, epoch) })
			case protocol.CodeSeqGap, protocol.CodeProducerEpochStale:
				finish(p.restart)
			default:
			}
		})
	})
}

// gateClosed asks why the leader of an epoch has refused a batch. The producer must have lost its id, unless the abort
// died with that leader.
func (p *kafkaProducer) gateClosed(at place, a port.Append, epoch uint32) {
	p.w.count(kafkaGateClosed)
	c := p.caller()
	p.call(func(_ *host, m *kafkatxn.Machine, done func(kafkatxn.Code)) {
		done(m.MayAppend(c, kafkatxn.Partition{Topic: at.topic, Partition: at.partition}))
	}, func() {
		if p.lastEpoch == epoch {
			p.w.fail("a gate of Kafka transaction %d is closed although its producer holds its id", p.tx.number)
		}
		p.sendBatch(at, a)
	})
}

func (p *kafkaProducer) stage(then func()) {
	c, tx := p.caller(), p.tx
	p.call(stageRequest(c, tx), func() {
		tx.staged = true
		then()
	})
}

func (p *kafkaProducer) end(commit bool) {
	if !p.w.chance(p.l.risk / 2) {
		p.decide(commit)
		return
	}
	// The decision is lost with the leader, and the producer dies without repeating it.
	p.l.stallFirstJournal()
	p.w.after(time.Millisecond, func() {
		p.tx.commitSent = commit
		p.send(p.endRequest(commit, nil), func(kafkatxn.Code, uint32) {})
		p.w.after(10*time.Millisecond, p.restart)
	})
}

func (p *kafkaProducer) decide(commit bool) {
	p.tx.commitSent = commit
	next := p.producer
	end := p.endRequest(commit, &next)
	p.ask(func(h *host, m *kafkatxn.Machine, done func(kafkatxn.Code)) {
		p.l.strike(h, p.l.risk/2)
		end(h, m, done)
	}, func(code kafkatxn.Code) {
		if p.v2 && commit && code == kafkatxn.InvalidState {
			p.abortAfterTimeout()
		} else {
			p.expectOK(code, func() { p.decided(commit, next) })
		}
	})
}

// decided goes on as the producer next. Sometimes it first asks for the opposite outcome.
func (p *kafkaProducer) decided(commit bool, next kafkatxn.Producer) {
	opposite := p.endRequest(!commit, nil)
	p.ended(commit)
	if p.v2 {
		p.delayRequests(commit)
	}
	if next != p.producer {
		p.producer, p.sequences = next, map[place]uint32{}
	}
	if p.w.chance(0.9) {
		p.next()
		return
	}
	p.ask(opposite, func(code kafkatxn.Code) {
		if code == kafkatxn.OK {
			p.w.fail("Kafka transaction %d has two outcomes: both were confirmed", p.tx.number)
		}
		p.next()
	})
}

// ended notes a confirmed outcome.
func (p *kafkaProducer) ended(commit bool) {
	if !commit {
		p.tx.told = outcomeRolledBack
		p.w.count(kafkaAborted)
		return
	}
	p.tx.told = outcomeCommitted
	if p.firstEpoch != p.lastEpoch {
		p.w.count(kafkaFailedOver)
	}
	journals := map[int]bool{}
	for at := range p.added {
		journals[(int(at.topic)+int(at.partition))%p.w.logs] = true
	}
	if len(journals) > 1 {
		p.w.count(kafkaAcrossShards)
	}
}
