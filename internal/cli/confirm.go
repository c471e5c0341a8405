package cli

import (
	"bufio"
	"fmt"
	"io"
	"strings"
)

// Confirm writes a question to out, and reports whether the next line of in is "yes". Any other response
// counts as no, and so does an input that is empty or cannot be read. The question keeps its line breaks, so
// the caller must pass free text through [Visible].
func Confirm(in io.Reader, out io.Writer, question string) bool {
	fmt.Fprint(Escape(out), question)
	response, _ := bufio.NewReader(in).ReadString('\n')
	return strings.TrimSpace(response) == "yes"
}
