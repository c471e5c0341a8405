// Command fetch stands in for curl and wget in the test images, with the options that
// the tests use. Debian's static busybox crashes when it resolves a name.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// The exit codes of curl.
const (
	codeUsage   = 2
	codeConnect = 7
	codeHTTP    = 22
)

func main() {
	code, err := fetch(context.Background(), filepath.Base(os.Args[0]), os.Args[1:], os.Stdout)
	if err != nil {
		fmt.Fprintln(os.Stderr, "fetch:", err)
	}
	os.Exit(code)
}

func fetch(ctx context.Context, name string, args []string, stdout io.Writer) (code int, err error) {
	var connect, total float64
	var file, postData string
	flags := flag.NewFlagSet(name, flag.ContinueOnError)
	for _, ignored := range []string{"q", "s", "g", "f"} {
		flags.Bool(ignored, false, "ignored; the tests pass it")
	}
	flags.StringVar(&file, "o", "", "output file")
	flags.StringVar(&file, "O", "", "output file (wget)")
	flags.StringVar(&postData, "post-data", "", "body of a POST request (wget)")
	flags.Float64Var(&connect, "connect-timeout", 0, "connection timeout in seconds")
	flags.Float64Var(&total, "max-time", 0, "total timeout in seconds")
	flags.Float64Var(&total, "T", 0, "total timeout in seconds (wget)")
	flags.BoolFunc("O-", "write to standard output (wget)", func(string) error { file = "-"; return nil })
	if err := flags.Parse(args); err != nil || flags.NArg() != 1 {
		return codeUsage, cmp.Or(err, errors.New("want one URL"))
	}
	url := flags.Arg(0)
	if !strings.Contains(url, "://") {
		url = "http://" + url
	}
	client := &http.Client{
		Timeout:   seconds(total),
		Transport: &http.Transport{DialContext: (&net.Dialer{Timeout: seconds(connect)}).DialContext},
	}
	method := http.MethodGet
	if postData != "" {
		method = http.MethodPost
	}
	request, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(postData))
	if err != nil {
		return codeUsage, err
	}
	response, err := client.Do(request)
	if err != nil {
		return codeConnect, err
	}
	defer response.Body.Close()
	if name == "wget" && response.StatusCode != http.StatusOK {
		return codeHTTP, errors.New(response.Status)
	}
	if file != "" && file != "-" {
		out, err := os.Create(file)
		if err != nil {
			return codeUsage, err
		}
		defer func() { err = errors.Join(err, out.Close()) }()
		stdout = out
	}
	_, err = io.Copy(stdout, response.Body)
	return 0, err
}

func seconds(n float64) time.Duration { return time.Duration(n * float64(time.Second)) }
