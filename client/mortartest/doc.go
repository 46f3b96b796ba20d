// Package mortartest helps to test applications that use package client.
//
// [NewMessage] and [NewBatch] make the arguments of a handler, without a broker. [Start] runs a real broker as a child
// process. The package needs no build flags, and links no module that the client does not.
package mortartest
