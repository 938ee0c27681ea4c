import jakarta.servlet.ServletException;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import jakarta.servlet.http.HttpServletResponseWrapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.io.Writer;
import java.net.InetSocketAddress;
import java.util.ArrayDeque;
import java.util.Map;
import java.util.Queue;
import org.apache.iceberg.inmemory.InMemoryCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.apache.iceberg.rest.requests.UpdateTableRequest;
import org.apache.iceberg.util.JsonUtil;
import org.eclipse.jetty.server.Server;
import org.eclipse.jetty.servlet.ServletContextHandler;
import org.eclipse.jetty.servlet.ServletHolder;

/**
 * Apache's REST catalog with fault injection and bearer tokens, for src/iceberg.rs. Table metadata stays in memory, so the server never
 * accesses the warehouse, whose location is the only argument.
 *
 * <p>Prints its URI, then reads the commands {@code fault NAME}, {@code clear}, {@code token TOKEN} and {@code pending}, and answers each
 * with the number of pending faults. It exits at the end of its input, so it cannot outlive a test.
 */
public final class Launcher extends RESTCatalogServlet {
    /** Spelled as in Rust. */
    private enum Fault { LoseResponse, Unavailable, ApplyLate, Forbidden }

    private final Queue<Fault> faults = new ArrayDeque<>();
    private ServletRequestContext heldCommit;
    private String token;

    private Launcher(InMemoryCatalog catalog) {
        super(new RESTCatalogAdapter(catalog));
    }

    public static void main(String[] arguments) {
        try {
            serve(arguments[0]);
        } catch (Throwable error) {
            error.printStackTrace();
            // Jetty's threads would keep the process alive.
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0);
    }

    private static void serve(String warehouse) throws Exception {
        var catalog = new InMemoryCatalog();
        catalog.initialize("test", Map.of("warehouse", warehouse));
        var servlet = new Launcher(catalog);
        var handler = new ServletContextHandler();
        handler.addServlet(new ServletHolder(servlet), "/*");
        var server = new Server(new InetSocketAddress("127.0.0.1", 0));
        server.setHandler(handler);
        server.start();
        System.out.println("http://127.0.0.1:" + server.getURI().getPort());
        new BufferedReader(new InputStreamReader(System.in)).lines().map(servlet::control).forEach(System.out::println);
    }

    private synchronized int control(String command) {
        var words = command.split(" ", 2);
        switch (words[0]) {
            case "fault" -> faults.add(Fault.valueOf(words[1]));
            case "clear" -> faults.clear();
            case "token" -> token = words[1];
            case "pending" -> {}
            default -> throw new IllegalArgumentException("unknown command: " + command);
        }
        return faults.size();
    }

    @Override
    protected void service(HttpServletRequest request, HttpServletResponse response) throws IOException, ServletException {
        // The default of servlets is Latin-1.
        request.setCharacterEncoding("UTF-8");
        response.setCharacterEncoding("UTF-8");
        super.service(request, response);
    }

    /** The body has been read by now, so a stalled client does not hold the lock. */
    @Override
    protected synchronized void execute(ServletRequestContext request, HttpServletResponse response) throws IOException {
        if (token != null && request.error().isEmpty() && !isFromOtherEngine(request)) {
            if (request.path().equals("v1/oauth/tokens")) {
                issueToken((Map<?, ?>) request.body(), response);
                return;
            }
            if (!header(request, "Authorization").equals("Bearer " + token)) {
                fail(response, 401, "NotAuthorizedException", "The bearer token is missing or invalid");
                return;
            }
        }
        if (request.body() instanceof UpdateTableRequest && request.path().contains("/tables/")) {
            commit(request, response);
        } else {
            super.execute(request, response);
        }
    }

    private void issueToken(Map<?, ?> form, HttpServletResponse response) throws IOException {
        var expected = Map.of("grant_type", "client_credentials", "client_id", "id", "client_secret", "secret");
        if (form.entrySet().containsAll(expected.entrySet())) {
            respond(response, 200, Map.of("access_token", token, "token_type", "bearer", "expires_in", 3600));
        } else {
            respond(response, 401, Map.of("error", "invalid_client", "error_description", "The client credentials are invalid"));
        }
    }

    private void commit(ServletRequestContext request, HttpServletResponse response) throws IOException {
        if (heldCommit != null) {
            executeSilently(heldCommit, response);
            heldCommit = null;
        }
        if (faults.isEmpty() || isFromOtherEngine(request)) {
            super.execute(request, response);
            return;
        }
        switch (faults.remove()) {
            case LoseResponse -> {
                executeSilently(request, response);
                timeOut(response);
            }
            case ApplyLate -> {
                heldCommit = request;
                timeOut(response);
            }
            case Unavailable -> fail(response, 503, "ServiceUnavailableException", "The catalog is unavailable");
            case Forbidden -> fail(response, 403, "ForbiddenException", "Not allowed to commit to this table");
        }
    }

    private void executeSilently(ServletRequestContext request, HttpServletResponse response) throws IOException {
        super.execute(request, new HttpServletResponseWrapper(response) {
            @Override
            public PrintWriter getWriter() {
                return new PrintWriter(Writer.nullWriter());
            }
        });
    }

    private static boolean isFromOtherEngine(ServletRequestContext request) {
        return header(request, "User-Agent").startsWith("PyIceberg") || !header(request, "X-Other-Engine").isEmpty();
    }

    private static String header(ServletRequestContext request, String name) {
        var matches = request.headers().entrySet().stream().filter(header -> header.getKey().equalsIgnoreCase(name));
        return matches.map(Map.Entry::getValue).findFirst().orElse("");
    }

    private static void timeOut(HttpServletResponse response) throws IOException {
        fail(response, 504, "CommitStateUnknownException", "The gateway timed out");
    }

    private static void fail(HttpServletResponse response, int status, String type, String message) throws IOException {
        respond(response, status, Map.of("error", Map.of("code", status, "type", type, "message", message)));
    }

    private static void respond(HttpServletResponse response, int status, Map<String, ?> body) throws IOException {
        response.setStatus(status);
        response.setContentType("application/json");
        JsonUtil.mapper().writeValue(response.getWriter(), body);
    }
}
