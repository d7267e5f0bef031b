%% The link's listener, the peer's permissions, and this site's login at the peer.
%%
%% Invariant: the password is read from its file at each login. It is in no URI and no table.
-module(backlot_listener).
-behaviour(rabbit_authn_backend).
-behaviour(rabbit_authz_backend).
-export([keep/1, login/3, alarm/3]).
-export([user_login_authentication/2, user_login_authorization/2,
         check_vhost_access/3, check_resource_access/4, check_topic_access/4, state_can_expire/0]).
-include("backlot_link.hrl").
-define(PORT, 5673).

%% Sets the exchange pattern, or `closed` to stop the listener and its connections. Returns whether
%% the listener was started or stopped.
keep(Pattern) ->
    persistent_term:put(?MODULE, Pattern),
    Name = rabbit_misc:tcp_name(rabbit_tcp_listener_sup, {127, 0, 0, 1}, ?PORT),
    case {lists:keymember(Name, 1, supervisor:which_children(rabbit_sup)), Pattern =/= closed} of
        {false, true} -> ok = rabbit_networking:start_tcp_listener({"127.0.0.1", ?PORT}, 2), true;
        {true, false} -> ok = rabbit_networking:stop_tcp_listener({"127.0.0.1", ?PORT}), true;
        _ -> false
    end.

%% The upstream's `auth_mechanism`. Any URI can refer to it, so it only logs in to the tunnel.
login(none, _, init) -> {<<"PLAIN">>, []};
login(none, #amqp_params_network{host = "127.2.0.1", port = 7446}, State) ->
    Alarms = rabbit_alarm:register(self(), {?MODULE, alarm, []}),
    case backlot_secrets:read("link/password") of
        {ok, Password} when Alarms =:= [] -> {<<0, ?NAME, 0, Password/binary>>, State};
        _ -> {<<0, ?NAME, 0, "none">>, State}
    end.
%% Federation ignores resource alarms and would exhaust memory or disk, so an alarm disconnects it.
alarm(Connection, _, {_, IsSet, _}) ->
    IsSet andalso spawn(fun() -> catch amqp_connection:close(Connection, 1000) end),
    ok.

user_login_authentication(?LINK, Properties) ->
    Password = proplists:get_value(password, Properties, <<>>),
    backlot_secrets:check(?LINK, Password, ["link/password"]);
user_login_authentication(Name, Properties) -> user_login_authorization(Name, Properties).
user_login_authorization(Name, _) -> {refused, "user '~s' - invalid credentials", [Name]}.
state_can_expire() -> false.

check_vhost_access(_, ?HOST, #{peeraddr := {127, 3, 0, 1}}) -> true;
check_vhost_access(_, _, _) -> false.
check_resource_access(_, Q = ?QUEUE(Name = <<"federation: ", Rest/binary>>), Right, _) ->
    case string:split(Rest, " -> ", trailing) of
        [Exchange, _] -> is_included(Exchange) andalso is_free(rabbit_queue, Q) andalso
                             (Right =/= configure orelse keep_bindings(Name));
        _ -> false
    end;
check_resource_access(_, X = ?EXCHANGE(<<"federation: ", _/binary>>), _, _) ->
    is_free(rabbit_exchange, X);
check_resource_access(_, X = ?EXCHANGE(Name), Right, _) ->
    is_included(Name) andalso (Right =/= configure orelse not ets:member(rabbit_exchange, X));
check_resource_access(_, _, _, _) -> false.
check_topic_access(_, _, _, _) -> true.
is_free(Table, Name) -> lists:all(fun backlot_link:owns/1, ets:lookup(Table, Name)).
is_included(Name) ->
    Pattern = persistent_term:get(?MODULE, closed),
    Pattern =/= closed andalso re:run(Name, Pattern) =/= nomatch.

%% On connecting, the peer declares its queue, recreates one of the two exchanges that feed it,
%% binds that one and deletes the other. After an interruption both exist, and the peer may start by
%% deleting the one with the bindings. Copy all bindings to both.
keep_bindings(Queue) ->
    Both = [?EXCHANGE(<<Queue/binary, " ", Suffix>>) || Suffix <- "AB"],
    [rabbit_binding:add(Binding#binding{destination = To}, ?INTERNAL_USER)
     || From <- Both, To <- Both -- [From], ets:member(rabbit_exchange, To),
        Binding <- rabbit_binding:list_for_destination(From)],
    true.
