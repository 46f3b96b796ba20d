// Package costs runs the same work against Apache Kafka and mortard, and compares time, requests, bytes on the wire and
// bytes on disk. The Java client, librdkafka and franz-go each change one setting at a time. A cost above twice Kafka's
// fails the test, unless flushing explains it or docs/reference/kafka-differences.md lists it.
//
//	go test -C tests/ports/kafka -tags=interop -v ./costs [-rows 'java/backlog/.*bytes'] [-times=false]
//
// The times need an idle machine, and so do the counts of a trickle, where a slower broker gets fewer requests. Times
// reveal stalls and are no benchmark: the runs are short, pass through a proxy, and use JVMs that are tuned to
// start quickly.
//
// To try another setting, add it to rows_test.go. When a row finds a fault, add a test that counts its cost to CI.
package costs
