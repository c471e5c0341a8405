package main

import (
	"context"
	"io"
)

// A watchedConnection calls progress whenever a part of a response arrives.
type watchedConnection struct {
	connection
	progress func()
}

func (c watchedConnection) greeting(ctx context.Context) (io.Reader, error) {
	response, err := c.connection.greeting(ctx)
	return watchedReader{response, c.progress}, err
}

func (c watchedConnection) send(ctx context.Context, body []byte, version2 bool) (io.Reader, error) {
	response, err := c.connection.send(ctx, body, version2)
	return watchedReader{response, c.progress}, err
}

type watchedReader struct {
	io.Reader
	progress func()
}

func (r watchedReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if n > 0 {
		r.progress()
	}
	return n, err
}
