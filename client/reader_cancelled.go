package client

import (
	"context"

	"github.com/mortarmq/mortarmq/protocol"
)

// cancelledLister asks the nodes that a Reader reads from which messages are cancelled, so it needs a leader no more
// than the Reader does. It has its own connections, because on the Reader's a response would wait for the long polls
// of quiet partitions.
type cancelledLister struct {
	reader *Reader
	nodes  map[*fetcher]*listingNode
}

// listingNode is the node that a cancelledLister asks in one replica group.
type listingNode struct {
	addr string    // empty until one is known
	conn *readConn // nil until it is needed, and after a failure
}

// List sends a CANCELLED request to a node that serves reads.
func (l *cancelledLister) List(
	ctx context.Context, partition uint16, from uint64,
) (result protocol.CancelledResult, err error) {
	f := l.fetcherOf(partition)
	if f == nil {
		return result, ErrClosed
	}
	node := l.nodes[f]
	if node == nil {
		node = new(listingNode)
		l.nodes[f] = node
	}
	if page := &l.reader.page; page.fetcher == f && page.nodeAddr != node.addr {
		node.close()
		node.addr = page.nodeAddr
	}
	list := func(at *readConn) (err error) {
		result, err = at.listCancelled(partition-f.placementPartitionBase, from)
		return err
	}
	if node.addr != "" && node.call(ctx, f.client, l.reader.topicName, list) == nil {
		return result, nil
	}
	node.close()
	err = f.client.withReadConn(ctx, l.reader.topicName, func(at *readConn) error {
		node.addr = at.Addr
		return list(at)
	})
	return result, err
}

// fetcherOf returns the fetcher that reads a partition, which must be one of the Reader's.
func (l *cancelledLister) fetcherOf(partition uint16) (found *fetcher) {
	for _, f := range l.reader.fetchers.sessions() {
		if base := f.placementPartitionBase; base <= partition && (found == nil || base > found.placementPartitionBase) {
			found = f
		}
	}
	return found
}

// Close closes the lister's connections.
func (l *cancelledLister) Close() {
	for _, node := range l.nodes {
		node.close()
	}
}

// call passes the function use a connection to the node. It gives up soon, because another node can respond instead.
func (n *listingNode) call(ctx context.Context, c *Client, topic string, use func(*readConn) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, followerTimeout)
	defer cancel()
	if n.conn == nil {
		n.conn, err = c.openReadConn(ctx, n.addr, topic)
		if err != nil {
			return err
		}
	}
	defer context.AfterFunc(ctx, n.conn.Close)()
	return use(n.conn)
}

func (n *listingNode) close() {
	if n.conn != nil {
		n.conn.Close()
		n.conn = nil
	}
}
