// Package differential sends the same seeded requests to Apache Kafka and to mortard, and compares the responses field
// by field. A difference fails the test unless known_test.go lists it. The manual prints that list as
// docs/reference/kafka-differences.md.
//
//	go test -C tests/ports/kafka -tags=interop ./differential -run Interop [-seed 1] [-seeds 50] [-both-kafka]
//
// To cover another API, write a function that builds a request and calls run.ask, and add it to generators. Responses
// need no code: they are compared by reflection, after the values that each broker chooses for itself, such as topic
// ids and member ids, have been replaced by aliases. Generators see only Kafka's responses.
//
// Share groups and the consumer protocol are also compared on three nodes with TLS, where a follower is asked first.
// TestSoakSameRefusalsAsKafka compares leader hints and access rules, with two Kafka brokers.
//
// A generator that sends through run.transmit has some of its requests delayed or repeated.
//
// A request that is meant to meet a listed difference names its situation (run.askIn), so that the entry excuses no
// other request. If the brokers are then in different states, it uses a topic or group that is not used again.
package differential
