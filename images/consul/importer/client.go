package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
)

const maxResponseBytes = 64 << 20

// client calls the HTTP API. Consul's Go client would silently drop the fields of later versions.
type client struct {
	http       *http.Client
	url, token string
	// index is the X-Consul-Index of the last response.
	index string
}

type statusError struct {
	code int
	body []byte
}

func (e statusError) Error() string {
	return fmt.Sprintf("status %d: %.200q", e.code, bytes.TrimSpace(e.body))
}

func hasStatus(err error, code int) bool {
	var status statusError
	return errors.As(err, &status) && status.code == code
}

// send fails if ACLs have removed anything from the response.
func (c *client) send(method, path string, body []byte, result any) error {
	request, err := http.NewRequest(method, c.url+"/v1/"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("X-Consul-Token", c.token)
	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	c.index = response.Header.Get("X-Consul-Index")
	content, err := io.ReadAll(http.MaxBytesReader(nil, response.Body, maxResponseBytes))
	switch {
	case err != nil:
	case response.Header.Get("X-Consul-Results-Filtered-By-ACLs") == "true":
		err = errors.New("ACLs hide some of the results. Use a token that can read all of them")
	case response.StatusCode != http.StatusOK:
		err = statusError{response.StatusCode, content}
	case result != nil:
		err = json.Unmarshal(content, result)
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", method, request.URL, err)
	}
	return nil
}

func (c *client) get(path string, result any) error {
	return c.send(http.MethodGet, path+"?consistent", nil, result)
}

func (c *client) write(method, path string, body, result any) error {
	content, err := json.Marshal(body)
	if err != nil {
		return err
	}
	return c.send(method, path, content, result)
}
