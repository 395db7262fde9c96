package unixhttp

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
)

// maxResponseBytes limits what Request reads.
const maxResponseBytes = 32 << 20

// Request sends a request to the server on a Unix socket, with payload, unless nil, as its JSON body. It returns the
// response's status and body. An error means that no complete response arrived.
func Request(ctx context.Context, socket, method, route string, payload any) (status int, response []byte, err error) {
	var body io.Reader
	if payload != nil {
		data, err := json.Marshal(payload)
		if err != nil {
			return 0, nil, err
		}
		body = bytes.NewReader(data)
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://resilver"+route, body)
	if err != nil {
		return 0, nil, err
	}

	client := http.Client{Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "unix", socket)
		},
	}}
	res, err := client.Do(req)
	if err != nil {
		if urlErr, ok := errors.AsType[*url.Error](err); ok { // its URL means nothing to an operator
			err = urlErr.Err
		}
		return 0, nil, err
	}
	defer func() { _ = res.Body.Close() }()

	response, err = io.ReadAll(io.LimitReader(res.Body, maxResponseBytes))
	return res.StatusCode, response, err
}
