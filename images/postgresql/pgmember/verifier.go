package main

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"os"
	"strings"
)

// printVerifier prints the SCRAM verifier (RFC 5803) for the arguments PASSWORD_FILE and SALT, or
// nothing if there is no such file. An empty salt is replaced with a random one.
//
// PgBouncer logs in to the server with keys from its clients' logins, which depend on the salt.
// PostgreSQL would choose a new salt even for the same password, and so disconnect those clients.
func printVerifier(request) error {
	const iterations, saltLength = 4096, 16
	password, err := os.ReadFile(os.Args[2])
	if os.IsNotExist(err) {
		return nil
	} else if err != nil {
		return err
	}
	salt, err := base64.StdEncoding.DecodeString(os.Args[3])
	if err != nil || len(salt) != saltLength {
		salt = make([]byte, saltLength)
		rand.Read(salt)
	}
	salted, err := pbkdf2.Key(sha256.New, strings.TrimSpace(string(password)), salt, iterations,
		sha256.Size)
	if err != nil {
		return err
	}
	key := func(name string) []byte {
		mac := hmac.New(sha256.New, salted)
		mac.Write([]byte(name))
		return mac.Sum(nil)
	}
	stored, encode := sha256.Sum256(key("Client Key")), base64.StdEncoding.EncodeToString
	_, err = fmt.Printf("SCRAM-SHA-256$%d:%s$%s:%s",
		iterations, encode(salt), encode(stored[:]), encode(key("Server Key")))
	return err
}
