import org.apache.camel.builder.RouteBuilder;
import org.apache.camel.main.Main;

/** Copies the topic `in`. Arguments: the brokers, the name of the group and the output, and optionally an id. */
public class App {
  public static void main(String[] args) throws Exception {
    String brokers = args[0], name = args[1];
    String transactions = args.length > 2 ? "transactionalId=" + args[2] : "transacted=true";
    Main main = new Main();
    main.configure().addRoutesBuilder(new RouteBuilder() {
      @Override
      public void configure() {
        from("kafka:in?brokers=" + brokers + "&groupId=" + name)
            .to("kafka:" + name + "?brokers=" + brokers + "&" + transactions);
      }
    });
    main.run();
  }
}
