package protocol

import "testing"

// The hashes are those of Kafka's own test of its Java implementation.
func TestKeyHash_Murmur2MatchesKafka(t *testing.T) {
	for key, hash := range map[string]int32{
		"21": -973932308, "foobar": -790332482, "a-little-bit-long-string": -985981536, "a-little-bit-longer-string": -1486304829,
		"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8": -58897971, "abc": 479470107,
	} {
		for _, n := range []uint16{1, 7, 65534} {
			if got, want := KeyHashMurmur2.Partition([]byte(key), n), uint16(hash&0x7fffffff%int32(n)); got != want {
				t.Errorf("%q among %d partitions: got %d, want %d", key, n, got, want)
			}
		}
	}
}
