package fairqueue

// list is a linked FIFO. Unlike a ring buffer, it keeps no memory for a topic that has become idle.
type list[T any] struct {
	first, last *node[T]
	bytes       int
}

type node[T any] struct {
	item  T
	bytes int
	next  *node[T]
}

func (l *list[T]) empty() bool { return l.first == nil }

func (l *list[T]) push(n *node[T]) {
	if l.empty() {
		l.first = n
	} else {
		l.last.next = n
	}
	l.last = n
	l.bytes += n.bytes
}

func (l *list[T]) pop() *node[T] {
	n := l.first
	l.first = n.next
	if l.empty() {
		l.last = nil
	}
	l.bytes -= n.bytes
	return n
}

// maxCachedNodes bounds a nodeCache. It is large enough that a steady load allocates no nodes.
const maxCachedNodes = 16 << 10

// nodeCache is a free list of nodes, which avoids an allocation for each item.
type nodeCache[T any] struct {
	first *node[T]
	count int
}

func (c *nodeCache[T]) get(item T, bytes int) *node[T] {
	n := c.first
	if n == nil {
		return &node[T]{item: item, bytes: bytes}
	}
	c.first = n.next
	c.count--
	*n = node[T]{item: item, bytes: bytes}
	return n
}

func (c *nodeCache[T]) put(n *node[T]) {
	if c.count < maxCachedNodes {
		*n = node[T]{next: c.first}
		c.first = n
		c.count++
	}
}
