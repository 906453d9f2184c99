// Sends requests to the Kafka server at the address in its argument. Each line of the input has one as JSON, with the field
// names of the package kmsg. Each line of the output has the response.
package main

import (
	"encoding/binary"
	"encoding/json"
	"io"
	"log"
	"net"
	"os"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func named(name string) kmsg.Request {
	for key := range int16(kmsg.MaxKey) {
		if kmsg.NameForKey(key) == name {
			return kmsg.RequestForKey(key)
		}
	}
	log.Fatalf("no request is called %s", name)
	return nil
}

func exchange(server net.Conn, request kmsg.Request) kmsg.Response {
	_, err := server.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID("call")).AppendRequest(nil, request, 0))
	check(err)
	var length uint32
	check(binary.Read(server, binary.BigEndian, &length))
	frame := make([]byte, length)
	_, err = io.ReadFull(server, frame)
	check(err)
	header := 4
	if request.IsFlexible() {
		header++
	}
	response := request.ResponseKind()
	check(response.ReadFrom(frame[header:]))
	return response
}

func main() {
	server, err := net.Dial("tcp", os.Args[1])
	check(err)
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var line struct {
			Name   string
			Fields json.RawMessage
		}
		check(input.Decode(&line))
		request := named(line.Name)
		check(json.Unmarshal(line.Fields, request))
		check(json.NewEncoder(os.Stdout).Encode(exchange(server, request)))
	}
}
