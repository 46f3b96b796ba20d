//go:build interop

package kafka

// currentPython is the interpreter whose confluent_kafka has a current librdkafka. tools/deps/interop-deps installs it.
const currentPython = root + "/.bin/librdkafka/bin/python"
