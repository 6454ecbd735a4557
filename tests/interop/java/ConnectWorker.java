import org.apache.kafka.connect.cli.ConnectStandalone;
import org.eclipse.jetty.util.component.ContainerLifeCycle;
import org.eclipse.jetty.util.thread.ShutdownThread;

/**
 * ConnectStandalone without Jetty's shutdown hook. Connect's own hook stops the REST server too, and when
 * the two race, it can wait forever in Server.join, before it has stopped any task.
 */
public class ConnectWorker {
    public static void main(String[] arguments) {
        // Jetty adds its hook only at the first registration.
        ShutdownThread.register(new ContainerLifeCycle());
        if (!Runtime.getRuntime().removeShutdownHook(ShutdownThread.getInstance())) {
            throw new IllegalStateException("Jetty has added no shutdown hook");
        }
        ConnectStandalone.main(arguments);
    }
}
