package main

import (
	"crypto/sha256"
	"database/sql"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"time"
)

const (
	bindingCheckFile = "binding-check"
	invalidPassword  = "28P01"
	// bindingGracePeriod covers the time that a restore or a promotion needs to set the password.
	bindingGracePeriod = time.Minute
)

// bindingWarnings reports that the role app no longer accepts the password in the binding. Any role
// can change its own password. The change is not reverted, because the old one may have leaked.
// A login is attempted only after storedHash or the binding's password has changed.
func bindingWarnings(req request, storedHash string) []string {
	secret := func(version string) string {
		return strings.TrimSpace(readOptional(filepath.Join(req.secrets, "app", version)))
	}
	if isRotating := secret("next")+secret("previous") != ""; isRotating {
		return nil
	}
	path := inRunDir(bindingCheckFile)
	key := fmt.Sprintf("%x ", sha256.Sum256([]byte(storedHash+secret("current"))))
	if !strings.HasPrefix(readOptional(path), key) {
		err := logInAsApp(req, secret("current"))
		if code := sqlState(err); err == nil || code != "" && code != tooManyConnections {
			_ = replaceFile(path, key+code) // After a failure, the next poll tries again.
		}
	}
	if readOptional(path) != key+invalidPassword || time.Since(modified(path)) < bindingGracePeriod {
		return nil
	}
	return []string{"The password in the binding Secret no longer works, because the role app " +
		"was altered. To issue a new one, set spec.rotation.requestId with overlap: 0s."}
}

func logInAsApp(req request, password string) error {
	mode := "disable"
	if req.tls == "Required" {
		mode = "require"
	}
	user := url.UserPassword("app", password)
	db, err := sql.Open("postgres", fmt.Sprintf("postgres://%s@127.0.0.1/app?sslmode=%s", user, mode))
	if err != nil {
		return err
	}
	// The driver's timeout would not cover a SCRAM exchange with a huge iteration count.
	done := make(chan error, 1)
	go func() {
		err := db.Ping()
		db.Close()
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-time.After(500 * time.Millisecond):
		return fmt.Errorf("the login as app timed out")
	}
}
