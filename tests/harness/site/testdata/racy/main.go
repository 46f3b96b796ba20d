// Command racy stands in for a broker with a data race.
package main

import "time"

var counter int

func main() {
	go count()
	count()
}

// count runs until the race detector ends the process.
func count() {
	for {
		counter++
		time.Sleep(time.Millisecond)
	}
}
