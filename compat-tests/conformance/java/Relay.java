package conformance;

import java.io.Closeable;
import java.io.DataInputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.function.Supplier;

import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.RequestUtils;
import org.apache.kafka.common.utils.Utils;

/**
 * Replaces a test's principal builder: forwards plaintext connections to a node after authenticating as the builder's
 * user.
 */
final class Relay implements Closeable {

    private interface Transfer {
        void run() throws IOException;
    }

    private final ServerSocket listener;
    private final int nodePort;
    private final Supplier<String> user;

    Relay(int port, int nodePort, Supplier<String> user) throws IOException {
        this.listener = new ServerSocket(port, 0, InetAddress.getLoopbackAddress());
        this.nodePort = nodePort;
        this.user = user;
        spawn(() -> {
            while (true) {
                Socket client = listener.accept();
                spawn(() -> forward(client));
            }
        });
    }

    @Override
    public void close() throws IOException {
        listener.close();
    }

    /** Returns a connection of the user. An unsigned token of OAUTHBEARER can name any user. */
    static Socket login(int port, String user) throws IOException {
        long expiry = Instant.now().plus(Duration.ofDays(1)).getEpochSecond();
        String claims = "{\"sub\":\"%s\",\"exp\":%d}".formatted(user, expiry);
        String message = "n,,\1auth=Bearer %s.%s.\1\1".formatted(base64("{\"alg\":\"none\"}"), base64(claims));
        var socket = new Socket("localhost", port);
        socket.setTcpNoDelay(true);
        ask(socket, new SaslHandshakeRequestData().setMechanism("OAUTHBEARER"));
        ask(socket, new SaslAuthenticateRequestData().setAuthBytes(Utils.utf8(message)));
        return socket;
    }

    /** Sends a request in its newest version, and returns the response. */
    static ApiMessage ask(Socket socket, ApiMessage request) throws IOException {
        var header = new RequestHeader(ApiKeys.forId(request.apiKey()), request.highestSupportedVersion(), "relay", 0);
        ByteBuffer bytes = RequestUtils.serialize(header.data(), header.headerVersion(), request, header.apiVersion());
        ByteBuffer frame = ByteBuffer.allocate(Integer.BYTES + bytes.remaining()).putInt(bytes.remaining()).put(bytes);
        socket.getOutputStream().write(frame.array());
        var input = new DataInputStream(socket.getInputStream());
        return AbstractResponse.parseResponse(ByteBuffer.wrap(input.readNBytes(input.readInt())), header).data();
    }

    private void forward(Socket client) throws IOException {
        try (client; Socket node = login(nodePort, user.get())) {
            client.setTcpNoDelay(true);
            spawn(() -> {
                try (client) {
                    node.getInputStream().transferTo(client.getOutputStream());
                }
            });
            client.getInputStream().transferTo(node.getOutputStream());
        }
    }

    private static String base64(String text) {
        return Base64.getUrlEncoder().withoutPadding().encodeToString(Utils.utf8(text));
    }

    private static void spawn(Transfer transfer) {
        var thread = new Thread(() -> {
            try {
                transfer.run();
            } catch (IOException closed) {
                // Each transfer ends with a closed socket.
            }
        });
        thread.setDaemon(true);
        thread.start();
    }
}
