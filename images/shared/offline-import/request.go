package main

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

func param(name string) string { return os.Getenv("DB_PARAM_" + name) }

func readSecret(path string) (string, error) {
	content, err := os.ReadFile(filepath.Join(os.Getenv("DB_SECRETS"), path))
	return strings.TrimRight(string(content), "\n"), err
}

// resourceLimit returns the number of bytes in an environment variable, where 0 means unlimited.
func resourceLimit(variable string) int64 {
	if limit, _ := strconv.ParseInt(os.Getenv(variable), 10, 64); limit > 0 {
		return limit
	}
	return math.MaxInt64
}

func sourceURL() string {
	address := net.JoinHostPort(param("HOST"), param("PORT"))
	if param("SSL_MODE") == "disable" {
		return "http://" + address
	}
	return "https://" + address
}

// sourceTLS returns nil for a plaintext connection.
func sourceTLS() (*tls.Config, error) {
	switch param("SSL_MODE") {
	case "disable":
		return nil, nil
	case "require":
		return &tls.Config{InsecureSkipVerify: true}, nil
	}
	config := &tls.Config{ServerName: param("HOST")}
	if bundle, err := readSecret("import/ca.crt"); !errors.Is(err, fs.ErrNotExist) {
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM([]byte(bundle)) {
			return nil, errors.New("ca.crt has no PEM certificate. Correct the source's Secret")
		}
	}
	if param("SSL_MODE") == "verify-ca" {
		config.InsecureSkipVerify = true
		config.VerifyConnection = func(state tls.ConnectionState) error {
			options := x509.VerifyOptions{Roots: config.RootCAs, Intermediates: x509.NewCertPool()}
			for _, certificate := range state.PeerCertificates[1:] {
				options.Intermediates.AddCert(certificate)
			}
			_, err := state.PeerCertificates[0].Verify(options)
			return err
		}
	}
	return config, nil
}

// newHTTPClient returns a client that ignores redirects, because they would bypass the allow-list.
func newHTTPClient(config *tls.Config) *http.Client {
	return &http.Client{
		Transport: &http.Transport{TLSClientConfig: config},
		Timeout:   requestTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error {
			return http.ErrUseLastResponse
		},
	}
}
