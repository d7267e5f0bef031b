package main

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

// start returns the URL of a filter, and the number of requests that its exporter has received.
func start(t *testing.T) (string, *atomic.Int32) {
	scrapes := new(atomic.Int32)
	echo := func(response http.ResponseWriter, request *http.Request) {
		scrapes.Add(1)
		io.WriteString(response, request.RequestURI)
	}
	exporter := httptest.NewServer(http.HandlerFunc(echo))
	t.Cleanup(exporter.Close)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go serve(listener, "tcp", exporter.Listener.Addr().String())
	return "http://" + listener.Addr().String(), scrapes
}

func expect(t *testing.T, url string, status int, body string) {
	response, err := http.Get(url)
	if err != nil {
		t.Error(err)
		return
	}
	defer response.Body.Close()
	got, _ := io.ReadAll(response.Body)
	if response.StatusCode != status || status == http.StatusOK && string(got) != body {
		t.Errorf("got %s: %s", response.Status, got)
	}
}

func TestBurstSharesScrapes(t *testing.T) {
	const clients = 2 * maxConnections
	url, scrapes := start(t)
	var all sync.WaitGroup
	for range clients {
		all.Add(1)
		go func() {
			defer all.Done()
			expect(t, url+"/metrics?target=elsewhere", http.StatusOK, "/metrics")
		}()
	}
	all.Wait()
	if scrapes.Load() > clients/4 {
		t.Errorf("%d clients caused %d scrapes", clients, scrapes.Load())
	}
}

func TestOtherRequestsDoNotReachTheExporter(t *testing.T) {
	url, scrapes := start(t)
	expect(t, url+"/probe", http.StatusNotFound, "")
	large := url + "/metrics?" + strings.Repeat("a", 2*maxHeaderBytes)
	expect(t, large, http.StatusRequestHeaderFieldsTooLarge, "")
	if scrapes.Load() > 0 {
		t.Error("the exporter received a request")
	}
}
