// Command godriver is the history test's driver for the Go client, franz-go, the command line, the HTTP API and
// the RocketMQ listener. docs/internals/testing.md describes its line protocol.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// absent stands for a key, header or decision that a message does not have.
	absent     = "-"
	headerName = "h"
	// longTimeout outlasts any run.
	longTimeout = 10 * time.Minute
	retryPause  = 100 * time.Millisecond
)

var roles = map[string]func(*session) error{
	"go produce":       produceNative,
	"go consume":       consumeNative,
	"go-tx produce":    produceTransactions,
	"cli produce":      produceCLI,
	"cli consume":      consumeCLI,
	"http produce":     produceHTTP,
	"http consume":     consumeHTTP,
	"franz-go produce": produceKafka,
	"franz-go consume": consumeKafka,

	"franz-go-tx produce":     produceKafkaTransactions,
	"franz-go-share consume":  consumeShare,
	"rocketmq produce":        produceRocketMQ,
	"rocketmq-simple consume": func(s *session) error { return consumeRocketMQ(s, false) },
	"rocketmq-push consume":   func(s *session) error { return consumeRocketMQ(s, true) },
}

func main() {
	log.SetFlags(log.Lmicroseconds)
	if len(os.Args) == 3 && os.Args[1] == "job" {
		os.Exit(runCommandJob(os.Args[2]))
	}
	if len(os.Args) < 3 || roles[os.Args[1]+" "+os.Args[2]] == nil {
		log.Fatal("usage: godriver DRIVER produce|consume [NAME=VALUE...]")
	}
	if err := roles[os.Args[1]+" "+os.Args[2]](newSession(os.Args[3:])); err != nil {
		log.Fatal(err)
	}
}

// message is a "send" line.
type message struct {
	id, key, header, decision, value string
	delay                            time.Duration
}

// session is the connection to the test.
type session struct {
	options  map[string]string
	login    login
	messages chan message
	// running ends with a "stop" line.
	running context.Context

	mu       sync.Mutex
	verdicts []chan string // by token
}

func newSession(args []string) *session {
	running, stop := context.WithCancel(context.Background())
	s := &session{options: map[string]string{}, messages: make(chan message, 1<<14), running: running}
	for _, arg := range args {
		name, value, _ := strings.Cut(arg, "=")
		s.options[name] = value
	}
	s.login = newLogin(s.options)
	go s.read(stop)
	go func() {
		for range time.Tick(200 * time.Millisecond) {
			s.say("alive")
		}
	}()
	return s
}

func (s *session) read(stop func()) {
	lines := bufio.NewScanner(os.Stdin)
	for lines.Buffer(nil, 4<<20); lines.Scan(); {
		switch f := strings.Split(lines.Text(), " "); f[0] {
		case "send":
			delay := time.Duration(number(f[4])) * time.Millisecond
			s.messages <- message{f[1], present(f[2]), present(f[3]), f[5], f[6], delay}
		case "stop":
			stop()
		default:
			s.mu.Lock()
			s.verdicts[number(f[1])] <- f[0]
			s.mu.Unlock()
		}
	}
	log.Fatal("the test is gone")
}

func (s *session) say(fields ...any) {
	fmt.Fprintln(os.Stdout, fields...) // one write, so lines do not mix
}

// fail reports a publish that ended with an error.
func (s *session) fail(outcome, id string, err error) {
	s.say(outcome, id, strings.Join(strings.Fields(err.Error()), " "))
}

// job is a message for a handler.
type job struct {
	Partition, Sequence, Attempt int
	Key, Header, Value           string
}

// handle has the test run j. The verdict is ack, nack or reject.
func (s *session) handle(j job) (token int, verdict string) {
	result := make(chan string, 1)
	s.mu.Lock()
	token, s.verdicts = len(s.verdicts), append(s.verdicts, result)
	s.mu.Unlock()
	s.say("job", token, j.Partition, j.Sequence, j.Attempt, field(j.Key), field(j.Header), field(j.Value))
	return token, <-result
}

// nextBatch waits for a message, and returns it with those that are queued behind it.
func (s *session) nextBatch() []message {
	batch := []message{<-s.messages}
	for len(s.messages) > 0 && len(batch) < 500 {
		batch = append(batch, <-s.messages)
	}
	return batch
}

// persist calls open until it succeeds, because a driver may start during an outage.
func persist[T any](open func(context.Context) (T, error)) T {
	for ; ; time.Sleep(retryPause) {
		v, err := open(context.Background())
		if err == nil {
			return v
		}
		log.Print(err)
	}
}

func number(text string) int {
	n, _ := strconv.Atoi(text)
	return n
}

func present(field string) string {
	if field == absent {
		return ""
	}
	return field
}

// field keeps a corrupt message from breaking its line.
func field(text string) string {
	if text == "" {
		return absent
	}
	return strings.NewReplacer(" ", "?", "\n", "?").Replace(text)
}
