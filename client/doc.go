// Package client is the Go client for MortarMQ. It publishes, consumes and reads messages. Package
// [github.com/mortarmq/mortarmq/client/admin] adds typed settings, lists of topics and groups, and dead letters.
//
// # Connect
//
// [Dial] connects to a broker, or to the nodes of a cluster. [Client.Declare] creates a topic unless it exists.
// Publishing and consuming never create one.
//
//	c, err := client.Dial(ctx, "10.0.0.1:7188,10.0.0.2:7188,10.0.0.3:7188", client.WithToken(token))
//	topic, err := c.Declare(ctx, "orders", client.DeclareOptions{Partitions: 12})
//
// Operators see the client as program@host, unless you pass [WithName].
//
// To shut down gracefully, close each Producer and Consumer, and then the Client.
//
// # Publish
//
// A [Producer] publishes to one topic. A result without an error means that the message is stored with the requested
// [Durability]: by default it is flushed to disk, in a cluster on a majority of the nodes.
//
//	p, err := c.NewProducer(ctx, "orders", client.ProducerOptions{})
//	result, err := p.Send(ctx, client.Record{Key: []byte("order-1"), Value: body})
//
// [Producer.Send] waits for each result. For throughput use [Producer.SendAsync] or [Producer.SendFunc], which keep
// thousands of messages in flight, or [Producer.SendBatch], which costs the least per message. [Producer.Flush] and
// [Producer.Close] wait for all results, and report failures of SendAsync that the program has not seen.
//
// Messages with one key go to one partition, which the topic's [KeyHash] chooses.
//
// Batching needs no configuration and adds no delay. A partition's messages that arrive while the connection is busy
// are sent together, up to 1,024 messages and 64 KiB, or 128 KiB before [Compression].
//
// Producers are idempotent. After a lost connection or a temporary error they resend what was in flight, in order, and
// the broker drops duplicates. [Record.Properties] adds headers, a tag, an id and a time to a message. A [TxProducer]
// ties a message to a database transaction.
//
// [Client.PublishOnce] also drops the repeats of other processes, by the message's id. [Client.Cancel] withdraws a
// message that no consumer has.
//
// # Consume
//
// A [Consumer] is a member of a consumer group. The members share the topic's partitions, and each group has its own
// position. [Consumer.Run] calls a handler for each message. Returning nil acknowledges the message. After an error or
// a panic it is retried, and after its last attempt it moves to the group's dead-letter topic.
//
//	k, err := c.NewConsumer(ctx, "orders", "billing", client.ConsumerOptions{Concurrency: 4})
//	err = k.Run(ctx, func(ctx context.Context, m *client.Message) error { return bill(m.Key, m.Value) })
//
// [Consumer.RunBatch] passes many messages per call. [Consumer.Messages] and [Consumer.Receive] leave it to the program
// to call [Message.Ack] or [Message.Nack]. A [Reader] reads without a group, and acknowledges nothing.
//
// Delivery is at least once: a message can arrive again after a handler error, a crash or a lost acknowledgement.
// Detect repeats by a business key, or by topic, partition and sequence.
//
// The Consumer sends a heartbeat every 3 s, and renews the lease of a running handler's message for up to
// [ConsumerOptions.MaxProcessing]. It prefetches up to [ConsumerOptions.CreditCount] messages and
// [ConsumerOptions.CreditBytes] bytes, which bounds its memory.
//
// When a rebalance moves a partition, the Consumer starts no more of its messages. It waits for running handlers, sends
// their acknowledgements, calls [ConsumerOptions.OnRevoke] and then releases the partition. See [Handler] for the time
// limit.
//
// # Errors
//
// Match errors with errors.Is:
//
//	if errors.Is(err, client.ErrUnknownTopic) { ... }
//
// An error from the broker is an [*Error], which has a code and a message. The common codes have constants in this
// package, and package protocol has all of them. When a context ends, the error matches context.Canceled or
// context.DeadlineExceeded, and includes the error of the last attempt.
//
// The client retries after lost connections, leader changes and temporary errors, until a limit in the options is
// reached. It logs those, and the errors and panics of handlers, to slog.Default or to the logger of [WithLogger].
//
// # Connections and failover
//
// Each Producer, Consumer and Reader has its own connection. The Client has one more for requests such as Declare,
// and up to eight for PublishOnce and Cancel. It closes those when idle.
//
// In a cluster, a Client that is in use also keeps one connection to a node that does not lead, which reports each
// election. The client then goes to the new leader without a backoff, even if the old one has vanished silently.
//
// When a connection breaks, the client tries each node once, starting with the last known leader. A follower redirects
// it to the leader. Between rounds it backs off from 500 ms to 30 s, or from 200 ms to 1 s during an election; see
// [WithBackoff]. A Producer then resends, and a Consumer rejoins as the same member, so a failover shows only as
// latency. Messages that the Consumer had not acknowledged are redelivered. If no node accepts the token or the
// protocol version, the Producer or Consumer ends with that error.
//
// If the leader has lost its majority or has not responded for 2.5 s, the client also checks the other nodes in the
// background. It switches only if one of them leads, so consumers keep receiving committed messages otherwise. A single
// address is dialed again for this check, because it may be a load balancer.
//
// The client prefers the addresses given to Dial, because an advertised address may reach an unrelated broker, for
// example behind forwarded ports. It tries another address only if every given node names it as the leader, or if
// nodes have named it for 3 s and no given node leads. With three or more given addresses, a loopback address is tried
// only in the first case. With fewer, it also uses the other advertised addresses once it has reached a node at its
// own. A node with a different cluster id is rejected.
//
// After each reconnect, a Producer or Consumer checks that its topic is still the same. If the topic was deleted or
// replaced, for example by a restore, it ends with [ErrUnknownTopic].
//
// # Spread topics
//
// A spread topic has its partitions in several replica groups, each a cluster of its own. Dial any of them and use the
// topic like any other, with global partition numbers. A failure in one replica group is a [*ShareError]. In this
// package a [Share] is the range of partitions that one replica group holds.
//
// # Memory
//
// Publishing copies a Record's key and value. The key and value of a [Message] belong to the program, and nothing needs
// to be released. Only the messages of a [Batch] are borrowed.
//
// # Older brokers
//
// The client works with brokers of release 0.9.0 and later. [Dial] refuses older ones with [ErrBrokerTooOld]. A call
// that needs an upgrade to be finalized fails with [ErrFeatureNotEnabled].
//
// # Calls for MortarMQ's own tools
//
// Applications do not need the following calls. They serve the mortarmq command, the controller and the broker's
// gateways:
//
//   - The controller's changes to spread topics: [Client.SetRoute], [Client.ShareDefinition] and [Client.CopyGroups].
//   - Access to single replica groups: [WithLocalShares], [Client.ShareStats] and the methods that take or return a
//     [Share] or a [Route].
//   - Serving remote workers: [WithGateway], [MemoryLimit] and [Message.DropContent].
//   - Building blocks of commands: [Client.Backup] and [CompleteAddr].
//   - The methods of [Internal].
package client
