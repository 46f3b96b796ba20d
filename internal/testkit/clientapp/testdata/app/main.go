// Command app is the Go application of package clientapp. Its argument is a Spec in JSON. It compiles with the client
// of every supported release.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/mortarmq/mortarmq/client"
)

// crowdDialers is how many clients of a crowd connect at once.
const crowdDialers = 16

type spec struct {
	Role, Topic, Group, Key, CAFile string
	Addrs                           []string
	Confined                        bool
	Clients                         int
}

var roles = map[string]func(context.Context, *spec){
	"producer": produce, "consumer": consume, "worker": consume, "administrator": administer, "crowd": consumeInCrowd,
	"follower-reader": readFromFollower,
}

func main() {
	var s spec
	check(json.Unmarshal([]byte(os.Args[1]), &s))
	roles[s.Role](context.Background(), &s)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func (s *spec) dial(ctx context.Context, options ...client.Option) *client.Client {
	if s.CAFile != "" {
		pem, err := os.ReadFile(s.CAFile)
		check(err)
		pool := x509.NewCertPool()
		pool.AppendCertsFromPEM(pem)
		options = append(options, client.WithTLS(&tls.Config{RootCAs: pool}))
	}
	if s.Confined {
		options = append(options, client.WithDialer(s.dialGiven))
	}
	c, err := client.Dial(ctx, strings.Join(s.Addrs, ","), append(options, client.WithLogger(slog.Default()))...)
	check(err)
	return c
}

func (s *spec) dialGiven(ctx context.Context, network, addr string) (net.Conn, error) {
	if !slices.Contains(s.Addrs, addr) {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.EHOSTUNREACH}
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

func eachLine(handle func(line string)) {
	input := bufio.NewScanner(os.Stdin)
	for input.Scan() {
		handle(input.Text())
	}
	check(input.Err())
}

func printMessage(partition uint16, sequence uint64, value []byte) {
	fmt.Fprintf(os.Stdout, "%d %d %s\n", partition, sequence, value)
}

func produce(ctx context.Context, s *spec) {
	p, err := s.dial(ctx).NewProducer(ctx, s.Topic, client.ProducerOptions{})
	check(err)
	eachLine(func(line string) {
		record := client.Record{Value: []byte(line)}
		if s.Key != "" {
			record.Key = []byte(s.Key)
		}
		check(p.SendFunc(ctx, record, func(_ client.Result, err error) { check(err) }))
	})
	check(p.Close(ctx))
}

// consume serves both kinds of group, since the group decides whether it is a work queue.
func consume(ctx context.Context, s *spec) {
	k, err := s.dial(ctx).NewConsumer(ctx, s.Topic, s.Group, client.ConsumerOptions{})
	check(err)
	check(k.Run(ctx, func(_ context.Context, m *client.Message) error {
		printMessage(m.Partition, m.Sequence, m.Value)
		return nil
	}))
}

func readFromFollower(ctx context.Context, s *spec) {
	c := s.dial(ctx, client.WithReadPreference(client.ReadFollower))
	r, err := c.NewReader(ctx, s.Topic, client.ReaderOptions{From: client.Earliest()})
	check(err)
	for {
		m, err := r.Next(ctx)
		check(err)
		printMessage(m.Partition, m.Sequence, m.Value)
	}
}

func administer(ctx context.Context, s *spec) {
	c := s.dial(ctx)
	eachLine(func(topic string) {
		_, err := c.Declare(ctx, topic, client.DeclareOptions{Partitions: 1})
		check(err)
		fmt.Fprintln(os.Stdout, topic)
	})
}

// consumeInCrowd needs a topic of one partition.
func consumeInCrowd(ctx context.Context, s *spec) {
	var mu sync.Mutex
	receivers := map[uint64]int{} // by sequence
	var running sync.WaitGroup
	dialers := make(chan struct{}, crowdDialers)
	for i := range s.Clients {
		dialers <- struct{}{}
		running.Go(func() {
			k, err := s.dial(ctx).NewConsumer(ctx, s.Topic, fmt.Sprint(s.Group, "-", i), client.ConsumerOptions{})
			check(err)
			<-dialers
			var newest uint64
			check(k.Run(ctx, func(_ context.Context, m *client.Message) error {
				mu.Lock()
				defer mu.Unlock()
				if m.Sequence <= newest {
					return nil // a redelivery
				}
				newest = m.Sequence
				receivers[m.Sequence]++
				if receivers[m.Sequence] == s.Clients {
					printMessage(m.Partition, m.Sequence, m.Value)
				}
				return nil
			}))
		})
	}
	running.Wait()
}
