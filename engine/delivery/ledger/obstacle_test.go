package ledger

import "testing"

func (b *cursorRig) wantObstacle(want Obstacle, at Sequence) {
	b.t.Helper()
	if got, seq := FindObstacle(b.c, b.now, 0); got != want || seq != at {
		b.t.Fatalf("obstacle %d at message %d, want %d at %d", got, seq, want, at)
	}
}

func TestObstacle_NamesTheKeyThatFillsThePartition(t *testing.T) {
	// An older key has two messages.
	b := newKeyedRig(t, MaxBehind+100, func(seq Sequence) KeyHash { return KeyHash(min((seq+1)/2, 2)) })
	b.wantObstacle(ObstacleNone, 0)
	b.want(1, 3)
	b.wantObstacle(ObstacleKey, 3)
}

func TestObstacle_AShortKeyIsStuckOnlyAfterAFailure(t *testing.T) {
	b := rigWithKeys(t, "abb")
	got := b.want(1, 2)
	b.wantObstacle(ObstacleLease, 1)
	b.nack(got[0])
	b.commit()
	b.wantObstacle(ObstacleRetry, 1)
	b.nack(got[1])
	b.commit()
	b.wantObstacle(ObstacleKey, 2)
	b.advance(2 * second)
	b.wantObstacle(ObstacleNone, 0)
}

func TestObstacle_EachLimitIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		adjust func(*Options)
		last   Sequence
		want   Obstacle
		at     Sequence
	}{
		"ordered":         {func(o *Options) { o.Ordered = true }, 5, ObstacleRetry, 1},
		"too many open":   {func(o *Options) { o.MaxOpen = 1 }, 5, ObstacleRoom, 0},
		"out of attempts": {func(o *Options) { o.MaxAttempts = 1 }, 1, ObstacleDeadLetter, 1},
	} {
		t.Run(name, func(t *testing.T) {
			b := newCursorRig(t, c.adjust)
			b.c.Committed(c.last)
			b.nack(b.take())
			b.commit()
			b.wantNothing()
			b.wantObstacle(c.want, c.at)
		})
	}
}
