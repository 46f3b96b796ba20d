// Package mortartest helps to test applications that use package client.
//
// [NewMessage] and [NewBatch] make the arguments of a handler, without a broker. [Start] runs a real broker as a child
// process. The package needs no build flags, and adds no dependencies beyond those of package client.
package mortartest
