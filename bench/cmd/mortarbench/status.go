package main

import (
	"bytes"
	"fmt"
	"io"
	"os"

	"golang.org/x/term"
)

// eraseLine returns the cursor to the start of its line and clears the line.
const eraseLine = "\r\x1b[K"

// terminalWidth returns the number of columns, or 0 if w is not a terminal.
func terminalWidth(w io.Writer) int {
	f, ok := w.(*os.File)
	if !ok {
		return 0
	}
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return width
}

// statusLine shows the last line written to it in one line of a terminal.
type statusLine struct {
	w     io.Writer
	width int
	text  []byte
}

func (s *statusLine) Write(b []byte) (int, error) {
	s.text = append(s.text, b...)
	s.text = s.text[bytes.LastIndexByte(bytes.TrimSuffix(s.text, []byte("\n")), '\n')+1:]
	fmt.Fprintf(s.w, "%s%.*s", eraseLine, s.width, bytes.TrimSpace(s.text))
	return len(b), nil
}

func (s *statusLine) clear() { fmt.Fprint(s.w, eraseLine) }
