package conformance;

import java.io.IOException;
import java.net.ServerSocket;

/** Writes the ids that the test has passed to the server, because the test's formatter has generated different ones. */
final class Ports {

    private static final int FIRST = Integer.getInteger("conformance.ports.first");
    private static final int COUNT = Integer.getInteger("conformance.ports.count");
    private static int given;

    private Ports() {
    }

    static synchronized int next() {
        for (int attempt = 0; attempt < COUNT; attempt++) {
            int port = FIRST + given++ % COUNT;
            if (isFree(port)) {
                return port;
            }
        }
        throw new IllegalStateException("all " + COUNT + " ports from " + FIRST + " are in use");
    }

    private static boolean isFree(int port) {
        try {
            new ServerSocket(port).close();
            return true;
        } catch (IOException taken) {
            return false;
        }
    }
}
