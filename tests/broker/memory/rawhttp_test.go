package memory

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
)

type httpConn struct {
	net.Conn
	responses *bufio.Reader
}

func connectHTTP(ctx context.Context, addr string) (rawConn, error) {
	socket, err := rawDial(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	c := httpConn{socket, bufio.NewReader(socket)}
	return c, c.call(http.MethodGet, "/healthz", "")
}

// httpError reads a response to its end.
func httpError(response *http.Response) error {
	body, err := io.ReadAll(response.Body)
	switch response.StatusCode {
	case http.StatusOK, http.StatusCreated:
		return err
	case http.StatusServiceUnavailable, http.StatusTooManyRequests, http.StatusGatewayTimeout:
		return fmt.Errorf("%w: %s", errRefused, body)
	default:
		return fmt.Errorf("%s: %s", response.Status, body)
	}
}

func (c httpConn) encode(method, path, body string) []byte {
	return fmt.Appendf(nil, "%s %s HTTP/1.1\r\nHost: %s\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s",
		method, path, c.RemoteAddr(), len(body), body)
}

func (c httpConn) call(method, path, body string) error {
	if err := c.send(c.encode(method, path, body)); err != nil {
		return err
	}
	return c.awaitStored()
}

func (c httpConn) beginBacklog(topic, group string, _ int) error {
	const largestEmptyResponse = 200
	path := "/api/v1/topics/" + topic + "/groups/" + group + "/receive?max=100&wait_ms=20000&lease_ms=3600000"
	for {
		if err := c.send(c.encode(http.MethodPost, path, "{}")); err != nil {
			return err
		}
		response, err := http.ReadResponse(c.responses, nil)
		if err != nil {
			return err
		}
		if response.StatusCode != http.StatusOK {
			return httpError(response)
		}
		start, err := io.ReadAll(io.LimitReader(response.Body, largestEmptyResponse+1))
		if err != nil || len(start) > largestEmptyResponse {
			return err
		}
	}
}

func (c httpConn) encodePublish(topic string, value []byte) ([]byte, error) {
	body := `{"messages":[{"value":"` + string(value) + `"}]}`
	return c.encode(http.MethodPost, "/api/v1/topics/"+topic+"/messages", body), nil
}

func (c httpConn) send(request []byte) error {
	_, err := c.Write(request)
	return err
}

func (c httpConn) awaitStored() error {
	response, err := http.ReadResponse(c.responses, nil)
	if err != nil {
		return err
	}
	return httpError(response)
}

func (c httpConn) createGroup(topic, group string) error {
	return c.call(http.MethodPut, "/api/v1/topics/"+topic+"/groups/"+group, "{}")
}

func (c httpConn) createTopic(name string) error {
	return c.call(http.MethodPut, "/api/v1/topics/"+name, fmt.Sprintf(`{"partitions":%d}`, widePartitions))
}
